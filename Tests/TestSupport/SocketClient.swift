import HoldfastPlatform

/// A client of a control socket that sends any bytes.
package struct SocketClient: Sendable {
    private let socket: UnixSocket

    /// Connects to the socket in `directory`, and says hello unless `greets` is false.
    package init(_ directory: String, greets: Bool = true) throws {
        socket = try UnixSocket(connectingTo: directory + "/control.sock")
        guard greets else { return }
        let answer = ask(#"hello {"version":1}"#)
        guard answer?.hasPrefix("ok ") == true else { throw Unexpected(answer ?? "no answer") }
    }

    /// A message with its length in front.
    package static func framed(_ text: String) -> [UInt8] {
        [24, 16, 8, 0].map { UInt8(truncatingIfNeeded: text.utf8.count >> $0) } + text.utf8
    }

    /// Sends bytes; false if the service ends the connection before it has taken all.
    @discardableResult package func send(_ bytes: [UInt8]) -> Bool {
        var sent = 0
        while sent < bytes.count {
            guard socket.wait(until: .writable, milliseconds: -1), let count = socket.send(bytes, from: sent) else {
                return false
            }
            sent += count
        }
        return true
    }

    /// The next answer without its length; nil at the end of the connection.
    package func answer() -> String? {
        guard let length = read(4)?.reduce(0, { $0 << 8 | Int($1) }) else { return nil }
        return read(length).map { String(decoding: $0, as: UTF8.self) }
    }

    /// Sends a message, and returns its answer.
    package func ask(_ text: String) -> String? {
        send(Self.framed(text))
        return answer()
    }

    private func read(_ count: Int) -> [UInt8]? {
        var bytes: [UInt8] = []
        while bytes.count < count, socket.wait(until: .readable, milliseconds: 600_000) {
            guard let more = socket.receive(atMost: count - bytes.count) else { continue }
            if more.isEmpty { break }
            bytes += more
        }
        return bytes.count == count ? bytes : nil
    }
}
