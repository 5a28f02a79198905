internal import HoldfastPlatform
internal import HoldfastTextFormats
internal import ReplayStore

/// The server side of one client connection to a ``ControlServer``.
final class ControlConnection: Sendable {
    /// The size limit of a small request, which does not count against the shared memory budget for requests.
    ///
    /// Small appends are also decoded directly on the server's thread.
    static let smallBytes = 64 << 10
    /// How long a client may stall while it sends a request or reads a response, in milliseconds.
    private static let stallMilliseconds: UInt64 = 10_000

    private let socket: UnixSocket
    private let session: ControlSession
    private let clients: ControlServer.Clients
    private let loop: SocketLoop
    private let state = Lock<(waitsSince: Int64?, isDismissed: Bool, isInReserve: Bool)>((nil, false, false))

    init(socket: UnixSocket, session: ControlSession, clients: ControlServer.Clients, loop: SocketLoop) {
        (self.socket, self.session, self.clients, self.loop) = (socket, session, clients, loop)
    }

    /// When the server began to wait for this client, in milliseconds of the boot clock.
    ///
    /// The server evicts the connection that has been idle longest. The value is nil, which prevents eviction, if the
    /// server is not waiting or if the client has claimed a queue.
    var silentSince: Int64? { session.hasClaims ? nil : state.withLock { $0.waitsSince } }

    func closeWhenIdle() {
        state.withLock { $0.isDismissed = true }
        socket.shutDownInput()
    }

    private var isDismissed: Bool { state.withLock { $0.isDismissed } }

    /// Whether the connection uses a reserved slot, and is served only if its `hello` identifies an operator.
    var isInReserve: Bool { state.withLock { $0.isInReserve } }

    func putInReserve() { state.withLock { $0.isInReserve = true } }

    func rejectOverLimit() { sendFinalError(Self.noRoom) }

    private static let noRoom = HoldfastError(
        code: .overloaded,
        message: "The service has \(ControlServer.Clients.connectionsMax) busy connections. Try again later."
    )

    /// Serves requests until the client or the server closes the connection.
    func serve() async {
        defer { clients.remove(self) }
        var (buffer, isGreeted) = (MessageBuffer(), false)
        while true {
            var counted = 0
            defer { if counted > 0 { _ = clients.adjustMemoryUse(by: -counted) } }
            do throws(HoldfastError) {
                guard let bytes = try await receive(&buffer, &counted) else { return }
                guard await send(await encodedResponse(to: bytes, isGreeted: &isGreeted)), isGreeted else { return }
            } catch {
                return sendFinalError(error)
            }
        }
    }

    /// Sends an error instead of the next response, so the client knows that its request was not executed.
    private func sendFinalError(_ error: HoldfastError) { _ = socket.send(ControlMessage(error).encoded(), from: 0) }

    /// Sends a short message without blocking, and disconnects a client whose socket buffer is full.
    private func sendWithoutBlocking(_ message: ControlMessage) {
        let bytes = message.encoded()
        if socket.send(bytes, from: 0) != bytes.count { socket.shutDown() }
    }

    /// Reads the next request; nil if the client has closed the connection.
    ///
    /// `counted`: The bytes that this request has charged to the shared memory budget.
    private func receive(_ buffer: inout MessageBuffer, _ counted: inout Int) async throws(HoldfastError)
        -> ArraySlice<UInt8>?
    {
        while true {
            // Yield to the event loop even if the next request is already buffered, so that no client starves the
            // others.
            let whole = try buffer.popMessage()
            let isReady = await wait(
                until: whole == nil ? .readable : .writable,
                canStall: buffer.count > 0 || whole != nil
            )
            if isDismissed { throw .serviceEnds }
            guard isReady else { throw .malformed("it has stalled for \(Self.stallMilliseconds / 1000) s") }
            if let whole { return whole }
            guard let more = socket.receive(atMost: buffer.wanted) else { continue }
            guard !more.isEmpty else { return nil }
            buffer.add(more)
            if buffer.count > Self.smallBytes {
                defer { counted = buffer.count }
                guard clients.adjustMemoryUse(by: buffer.count - counted) else {
                    throw HoldfastError(
                        code: .overloaded,
                        message:
                            "The pending requests of all clients exceed \(ControlServer.Clients.bytesMax) bytes. "
                            + "Nothing was changed. Try again later, or with fewer writes."
                    )
                }
            }
            if let bytes = try buffer.popMessage() { return bytes }
        }
    }

    private func wait(until readiness: UnixSocket.Readiness, canStall: Bool) async -> Bool {
        state.withLock { $0.waitsSince = System.elapsedMilliseconds }
        defer { state.withLock { $0.waitsSince = nil } }
        guard readiness == .writable else {
            return await loop.wait(for: socket, until: readiness, milliseconds: canStall ? Self.stallMilliseconds : nil)
        }
        // `closeWhenIdle()` does not interrupt a wait for writability, so wait in slices of 250 ms and check
        // `isDismissed` after each.
        for _ in 0..<Self.stallMilliseconds / 250 {
            if await loop.wait(for: socket, until: .writable, milliseconds: 250) { return true }
            if isDismissed { break }
        }
        return false
    }

    /// Executes a request, and returns the encoded response.
    private func encodedResponse(to bytes: ArraySlice<UInt8>, isGreeted: inout Bool) async -> [UInt8] {
        if isGreeted, bytes.count <= Self.smallBytes, bytes.starts(with: "append ".utf8) {
            return await execute(bytes, isGreeted: true).bytes
        }
        // Anything but a small append can be slow, so run it off the server's thread, which all connections share.
        let response = await withTaskExecutorPreference(globalConcurrentExecutor) { [isGreeted] in
            await self.execute(bytes, isGreeted: isGreeted)
        }
        isGreeted = isGreeted || response.isDone
        return response.bytes
    }

    @concurrent private func execute(_ bytes: ArraySlice<UInt8>, isGreeted: Bool) async -> (
        bytes: [UInt8], isDone: Bool
    ) {
        do throws(HoldfastError) {
            let request = try ControlMessage(decoding: bytes)
            guard isGreeted || request.kind == "hello" else { throw .malformed("the first one must be 'hello'") }
            if !isGreeted, isInReserve, (try? request.members.optional("operator")) != true { throw Self.noRoom }
            return (try await session.respond(to: request, report: { self.sendWithoutBlocking($0) }).encoded(), true)
        } catch {
            // A request is cancelled only when the server shuts down, so report a cancellation as a closed connection.
            return (ControlMessage(error.code == .cancelled ? .serviceEnds : error).encoded(), false)
        }
    }

    /// Sends a response; false if the client has disconnected or stopped reading.
    private func send(_ bytes: [UInt8]) async -> Bool {
        var sent = 0
        while let count = socket.send(bytes, from: sent) {
            sent += count
            if sent == bytes.count { return true }
            guard await wait(until: .writable, canStall: true) else { break }
        }
        return false
    }
}
