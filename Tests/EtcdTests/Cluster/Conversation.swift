#if Etcd
import Foundation
import Glibc

/// A connection to a node on which a test sends any bytes.
final class Conversation: Sendable {
    private let socket: Int32

    /// Connects to a loopback port; each later wait takes at most `seconds`.
    init?(_ port: UInt16, seconds: Int = 8) {
        socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        guard socket >= 0 else { return nil }
        var wait = timeval(tv_sec: seconds, tv_usec: 0)
        for option in [SO_RCVTIMEO, SO_SNDTIMEO] {
            unsafe setsockopt(socket, SOL_SOCKET, option, &wait, socklen_t(MemoryLayout<timeval>.size))
        }
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        let status = unsafe withUnsafePointer(to: &address) { pointer in
            unsafe pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { address in
                unsafe connect(socket, address, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        guard status == 0 else { return nil }
    }

    deinit { if socket >= 0 { close(socket) } }

    /// Runs `body` on a thread of its own, because a blocked task would delay the others; nil without a connection.
    static func hold<Value: Sendable>(
        _ port: UInt16,
        seconds: Int = 8,
        _ body: @escaping @Sendable (Conversation) -> Value
    ) async -> Value? {
        await withCheckedContinuation { continuation in
            Thread.detachNewThread {
                continuation.resume(returning: Conversation(port, seconds: seconds).map(body))
            }
        }
    }

    /// Sends a text, or as much of it as the node takes.
    func say(_ text: String) {
        var rest = Array(text.utf8)[...]
        while !rest.isEmpty {
            let sent = unsafe rest.withUnsafeBytes {
                unsafe send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
            }
            guard sent > 0 else { return }
            rest = rest.dropFirst(sent)
        }
    }

    /// Everything that arrives until the end of the connection, or a timeout.
    func hear() -> Data {
        var all = Data()
        while true {
            var piece = [UInt8](repeating: 0, count: 64 << 10)
            let got = unsafe piece.withUnsafeMutableBytes { unsafe recv(socket, $0.baseAddress, $0.count, 0) }
            guard got > 0 else { return all }
            all += piece[..<got]
        }
    }
}
#endif
