internal import HoldfastPlatform
package import Logging
internal import ReplayStore

/// Serves the clients of a control socket from an event loop on a dedicated thread.
///
/// Each connection has its own task, so a client that stalls or sends garbage does not delay the others.
package final class ControlServer: Sendable {
    /// Admission control: the open connections, and the memory that their requests use.
    final class Clients: Sendable {
        static let connectionsMax = 64
        /// Extra connections reserved for operators, so that busy clients cannot lock out the command-line tool.
        static let operatorsMax = 8
        /// The shared memory budget for all requests that are larger than ``ControlConnection/smallBytes``.
        static let bytesMax = 2 * ControlMessage.bytesMax
        /// How long a connection must be idle before it can be evicted for a new one, in milliseconds.
        private static let silentMilliseconds: Int64 = 250

        private let state = Lock<(all: [ControlConnection], bytes: Int, isEnding: Bool)>(([], 0, false))

        var isEnding: Bool { state.withLock { $0.isEnding } }

        /// Adds a connection, and evicts the longest-idle one if necessary; false if no slot is free.
        func admit(_ connection: ControlConnection) -> Bool {
            state.withLock { state in
                if state.all.count >= Self.connectionsMax {
                    let since = state.all.map { $0.silentSince ?? .max }
                    if let first = since.min(), first <= System.elapsedMilliseconds - Self.silentMilliseconds,
                        let place = since.firstIndex(of: first)
                    {
                        state.all.remove(at: place).closeWhenIdle()
                    }
                }
                guard state.all.count < Self.connectionsMax + Self.operatorsMax else { return false }
                if state.all.count(where: { !$0.isInReserve }) >= Self.connectionsMax { connection.putInReserve() }
                if state.isEnding { connection.closeWhenIdle() }
                state.all.append(connection)
                return true
            }
        }

        func remove(_ connection: ControlConnection) { state.withLock { $0.all.removeAll { $0 === connection } } }

        /// Adds `bytes`, which may be negative, to the memory that large requests use; false if the total now exceeds
        /// the budget.
        func adjustMemoryUse(by bytes: Int) -> Bool {
            state.withLock { state in
                state.bytes += bytes
                return state.bytes <= Self.bytesMax
            }
        }

        func closeAllWhenIdle() {
            state.withLock { state in
                state.isEnding = true
                for connection in state.all { connection.closeWhenIdle() }
            }
        }
    }

    /// The number of file descriptors that are kept free for the rest of the process.
    private static let descriptorsReserved = 16

    private let listener: ControlListener
    private let clients: Clients
    private let task: Task<Void, Never>
    private let process = System.processID

    /// Listens in `directory`; if that fails, logs why and returns nil.
    ///
    /// Only the holder of the store's lock may call this.
    ///
    /// `target`: Returns the controller that executes the requests; nil once that controller has been released.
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

    /// Removes the socket, and waits until every request in progress has received its response.
    package func close() async {
        stop()
        if process == System.processID { await task.value }
    }

    /// Removes the socket and begins to close the connections, without waiting for them.
    func stop() {
        guard process == System.processID else { return }
        let socket = listener.remove()
        clients.closeAllWhenIdle()
        socket?.shutDownInput()
        task.cancel()
    }

    private static func accept(
        _ listener: ControlListener,
        _ clients: Clients,
        on loop: SocketLoop,
        _ target: @escaping @Sendable () -> (any ControlTarget)?
    ) async {
        await withDiscardingTaskGroup { group in
            while !clients.isEnding {
                if listener.socket == nil { try? await Task.sleep(for: .seconds(1)) }
                guard let listening = listener.socket,
                    await loop.wait(for: listening, until: .readable, milliseconds: 1000)
                else {
                    if listener.isMissing, let store = target()?.store { listener.restore(for: store) }
                    continue
                }
                guard FileDescriptors.hasSpare(reserving: descriptorsReserved) else {
                    // Leave the client in the listen backlog until a descriptor is free.
                    try? await Task.sleep(for: .milliseconds(100))
                    continue
                }
                do throws(SystemError) {
                    guard let socket = try listening.accept() else { continue }
                    let caller = "a client of the control socket" + (socket.peer.map { " (pid \($0))" } ?? "")
                    let connection = ControlConnection(
                        socket: socket,
                        session: ControlSession(by: caller, target),
                        clients: clients,
                        loop: loop
                    )
                    guard clients.admit(connection) else {
                        connection.rejectOverLimit()
                        continue
                    }
                    group.addTask { await connection.serve() }
                } catch {
                    // The system is out of descriptors or memory. The client stays in the listen backlog.
                    try? await Task.sleep(for: .milliseconds(100))
                }
            }
        }
    }
}
