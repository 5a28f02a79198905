package import Logging
internal import Platform
internal import ReplayStore

/// Answers the clients of a control socket, on one thread of its own.
///
/// A client that stalls or sends garbage delays no other one: nothing waits for it but its own task.
package final class ControlServer: Sendable {
    /// The connections, and the memory of their requests.
    final class Clients: Sendable {
        static let connectionsMax = 64
        /// The further connections that only operators get, so that busy clients cannot lock the tool out.
        static let operatorsMax = 8
        /// The most bytes of all requests that are larger than ``ControlConnection/smallBytes``.
        static let bytesMax = 2 * ControlMessage.bytesMax
        /// How long a client must have been silent before a new one can take its place, in milliseconds.
        private static let silentMilliseconds: Int64 = 250

        private let state = Lock<(all: [ControlConnection], bytes: Int, isEnding: Bool)>(([], 0, false))

        var isEnding: Bool { state.withLock { $0.isEnding } }

        /// Adds a connection, if necessary in place of the one that has been silent longest; false if there is no room.
        func admit(_ connection: ControlConnection) -> Bool {
            state.withLock { state in
                if state.all.count >= Self.connectionsMax {
                    let since = state.all.map { $0.silentSince ?? .max }
                    if let first = since.min(), first <= System.elapsedMilliseconds - Self.silentMilliseconds,
                        let place = since.firstIndex(of: first)
                    {
                        state.all.remove(at: place).dismiss()
                    }
                }
                guard state.all.count < Self.connectionsMax + Self.operatorsMax else { return false }
                if state.all.count(where: { !$0.isInReserve }) >= Self.connectionsMax { connection.putInReserve() }
                if state.isEnding { connection.dismiss() }
                state.all.append(connection)
                return true
            }
        }

        func remove(_ connection: ControlConnection) { state.withLock { $0.all.removeAll { $0 === connection } } }

        /// Counts more or fewer bytes of requests; false if they are too many now.
        func count(bytes: Int) -> Bool {
            state.withLock { state in
                state.bytes += bytes
                return state.bytes <= Self.bytesMax
            }
        }

        /// Ends each connection after the request that it is executing.
        func end() {
            state.withLock { state in
                state.isEnding = true
                for connection in state.all { connection.dismiss() }
            }
        }
    }

    /// The file descriptors that clients leave to the rest of the process.
    private static let descriptorsReserved = 16

    private let listener: ControlListener
    private let clients: Clients
    private let task: Task<Void, Never>
    private let process = System.processID

    /// Listens in `directory`; if that fails, logs why and returns nil.
    ///
    /// Only the holder of the store's lock may call this.
    ///
    /// `target`: Returns the store; nil once its controller is released.
    package static func start(
        in directory: String,
        beside data: String,
        _ logger: Logger,
        _ target: @escaping @Sendable () -> (any ControlTarget)?
    ) -> ControlServer? {
        do throws(SystemError) {
            return try ControlServer(ControlListener(in: directory, beside: data, logger), target)
        } catch {
            logger.warning(
                "The store has no control socket, so the tool cannot change it while it is open",
                metadata: ["holdfast.path": "\(directory)", "holdfast.error": "\(error)"]
            )
            return nil
        }
    }

    private init(_ listener: ControlListener, _ target: @escaping @Sendable () -> (any ControlTarget)?)
        throws(SystemError)
    {
        let clients = Clients()
        (self.listener, self.clients) = (listener, clients)
        task = try SocketLoop.run(name: "holdfast-socket") { await Self.accept(listener, clients, on: $0, target) }
    }

    deinit { stop() }

    /// Removes the socket, and returns when every request that has begun is answered.
    package func close() async {
        stop()
        if process == System.processID { await task.value }
    }

    /// Removes the socket, and lets the connections end.
    func stop() {
        guard let socket = listener.remove() else { return }
        clients.end()
        socket.endInput()
        task.cancel()
    }

    private static func accept(
        _ listener: ControlListener,
        _ clients: Clients,
        on loop: SocketLoop,
        _ target: @escaping @Sendable () -> (any ControlTarget)?
    ) async {
        await withDiscardingTaskGroup { group in
            while !clients.isEnding, let listening = listener.socket {
                guard await loop.wait(for: listening, until: .readable, milliseconds: 1000) else {
                    if listener.isMissing, let store = target()?.store { listener.restore(for: store) }
                    continue
                }
                guard FileDescriptors.hasSpare(reserving: descriptorsReserved) else {
                    // The client waits until another one has left.
                    try? await Task.sleep(for: .milliseconds(100))
                    continue
                }
                do throws(SystemError) {
                    guard let socket = try listening.accept() else { continue }
                    let caller = "a client of the control socket" + (socket.peer.map { " (pid \($0))" } ?? "")
                    let connection = ControlConnection(socket, ControlSession(by: caller, target), clients, loop)
                    guard clients.admit(connection) else {
                        connection.refuse()
                        continue
                    }
                    group.addTask { await connection.serve() }
                } catch {
                    // The system has no free descriptor or memory. The client waits until it has.
                    try? await Task.sleep(for: .milliseconds(100))
                }
            }
        }
    }
}
