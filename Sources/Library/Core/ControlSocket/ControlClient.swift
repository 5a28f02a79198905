private import Glibc
internal import HoldfastPlatform
internal import HoldfastTextFormats
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A blocking client for the control socket of the service that has a store open.
///
/// Only one call may run at a time.
package final class ControlClient: Sendable {
    private let socket: UnixSocket
    /// Whether the service is a replica, whose files can lag behind the replicated log.
    package let isReplica: Bool
    /// The clock offset: the service's time minus this machine's boot clock, in milliseconds.
    private let zero: Lock<Timestamp>

    /// Whether a process is listening on the control socket in `directory`.
    package static func isListening(in directory: String) -> Bool {
        (try? UnixSocket(connectingTo: directory + "/" + DataFile.socketName)) != nil
    }

    /// Connects to the socket in `directory`; nil if no process listens there.
    ///
    /// `store`: Returns the ID of the store that the service is expected to have open.
    /// `milliseconds`: How long the service may take to respond.
    /// `isOperator`: Whether to use one of the connections that are reserved for operators if all others are busy.
    ///
    /// - Throws: `closed` or `overloaded` if a retry may succeed, and `inUse` if the service does not respond.
    package convenience init?(
        in directory: String,
        within milliseconds: Int64,
        isOperator: Bool = false,
        store: () throws(HoldfastError) -> StoreID
    ) throws(HoldfastError) {
        guard let greeting = try Self.handshake(directory, within: milliseconds, isOperator: isOperator, store) else {
            return nil
        }
        try self.init(greeting.socket, greeting.response)
    }

    private init(_ socket: UnixSocket, _ response: ControlMessage) throws(HoldfastError) {
        let (isReplica, now) = try response.read { (members) throws(JSONError) in
            (try members.required("replica", Bool.self), try members.required("nowMs", Timestamp.self))
        }
        (self.socket, self.isReplica) = (socket, isReplica)
        zero = Lock(now.advanced(by: -System.elapsedMilliseconds))
    }

    /// Connects and sends `hello`; returns the socket and the response, or nil if no process is listening.
    private static func handshake(
        _ directory: String,
        within milliseconds: Int64,
        isOperator: Bool,
        _ store: () throws(HoldfastError) -> StoreID
    ) throws(HoldfastError) -> (socket: UnixSocket, response: ControlMessage)? {
        let socket: UnixSocket
        do throws(SystemError) {
            socket = try UnixSocket(connectingTo: directory + "/" + DataFile.socketName)
        } catch {
            guard error.number == EAGAIN else { return nil }
            throw HoldfastError(code: .overloaded, message: "Too many clients are waiting to connect. Try again later.")
        }
        let hello = ControlMessage(
            "hello",
            ["version": ControlMessage.version, "store": try store().description, "operator": isOperator ? true : nil]
        )
        guard let response = try Self.exchange(hello, socket, within: milliseconds, { _ in }) else {
            guard !socket.wait(until: .readable, milliseconds: 0) else { throw .serviceEnds }
            throw HoldfastError(
                code: .inUse,
                message:
                    "The service that has the store open\(socket.peer.map { " (pid \($0))" } ?? "") did not respond "
                    + "within \(milliseconds) ms. Nothing was changed. Check whether it is stopped or hung."
            )
        }
        return (socket, response)
    }

    /// The service's current time, estimated from the last response that included it.
    package var now: Timestamp { zero.withLock { $0 }.advanced(by: System.elapsedMilliseconds) }

    /// Sends a request and returns its response; a negative `milliseconds` means no timeout.
    ///
    /// `report`: Receives the `progress` messages that precede the response.
    ///
    /// - Throws: The service's error; `closed` if the request did not reach it; `outcomeUnknown` if the request was
    ///   sent but no response arrived.
    package func execute(
        _ request: ControlMessage,
        within milliseconds: Int64 = -1,
        report: (ControlMessage) -> Void = { _ in }
    ) throws(HoldfastError) -> ControlMessage {
        guard let response = try Self.exchange(request, socket, within: milliseconds, report) else {
            shutDown()
            var isRepeatable = true
            if case .new = request.content { isRepeatable = false }
            throw HoldfastError(
                code: .outcomeUnknown,
                message: "The connection to the service ended before it responded, so the outcome is unknown. "
                    + (isRepeatable
                        ? "It is safe to repeat the command: nothing is done twice."
                        : "It is not safe to repeat the command: writes without an identity could be queued twice.")
            )
        }
        if let now = try? response.members.optional("nowMs", Timestamp.self) {
            zero.withLock { $0 = now.advanced(by: -System.elapsedMilliseconds) }
        }
        return response
    }

    /// Shuts down the connection, which unblocks a call that is waiting on another thread.
    package func shutDown() { socket.shutDown() }

    /// Sends a request and reads the response; nil if the request was sent in full but no full response arrived.
    private static func exchange(
        _ request: ControlMessage,
        _ socket: UnixSocket,
        within milliseconds: Int64,
        _ report: (ControlMessage) -> Void
    )
        throws(HoldfastError) -> ControlMessage?
    {
        let bytes = request.encoded()
        var sent = 0
        while sent < bytes.count, let count = socket.send(bytes, from: sent) {
            sent += count
            if sent < bytes.count { _ = socket.wait(until: .writable, milliseconds: -1) }
        }
        // Read even after a failed send: the service may have sent an error before it closed the connection.
        var buffer = MessageBuffer()
        while socket.wait(until: .readable, milliseconds: milliseconds) {
            guard let more = socket.receive(atMost: buffer.wanted) else { continue }
            guard !more.isEmpty else { break }
            buffer.add(more)
            while let whole = try buffer.popMessage() {
                let response = try ControlMessage(decoding: whole)
                switch response.kind {
                case "ok": return response
                case "progress": report(response)
                default: throw try response.read(HoldfastError.init)
                }
            }
        }
        guard sent == bytes.count else { throw .serviceEnds }
        return nil
    }
}
