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
                    guard let first = since.min(), first <= System.elapsedMilliseconds - Self.silentMilliseconds,
                        let place = since.firstIndex(of: first)
                    else { return false }
                    state.all.remove(at: place).dismiss()
                }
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

    private let path: String
    private let identity: FileIdentity
    /// Nil after ``stop()``, so that the descriptor is closed with the thread.
    private let listener: Lock<UnixSocket?>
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
            return try ControlServer(FileSystem.realPath(directory) + "/" + DataFile.socketName, data, target)
        } catch {
            logger.warning(
                "The store has no control socket, so the tool cannot change it while it is open",
                metadata: ["holdfast.path": "\(directory)", "holdfast.error": "\(error)"]
            )
            return nil
        }
    }

    private init(_ path: String, _ data: String, _ target: @escaping @Sendable () -> (any ControlTarget)?)
        throws(SystemError)
    {
        // A killed process has left its socket.
        if FileSystem.isSocket(path) { try FileSystem.remove(path) }
        let (socket, clients) = (try UnixSocket(listeningAt: path, beside: data), Clients())
        (self.path, self.clients, listener) = (path, clients, Lock(socket))
        identity = try FileSystem.identity(of: path)
        task = try SocketLoop.run(name: "holdfast-socket") { await Self.accept(socket, clients, on: $0, target) }
    }

    deinit { stop() }

    /// Removes the socket, and returns when every request that has begun is answered.
    package func close() async {
        stop()
        if process == System.processID { await task.value }
    }

    /// Removes the socket, and lets the connections end.
    func stop() {
        // In the child of a fork, all of this belongs to the parent.
        guard process == System.processID, let socket = listener.withLock({ $0.take() }) else { return }
        if !FileSystem.hasLeft(path, identity) { try? FileSystem.remove(path) }
        clients.end()
        socket.endInput()
        task.cancel()
    }

    private static func accept(
        _ listener: UnixSocket,
        _ clients: Clients,
        on loop: SocketLoop,
        _ target: @escaping @Sendable () -> (any ControlTarget)?
    ) async {
        await withDiscardingTaskGroup { group in
            while !clients.isEnding {
                _ = await loop.wait(for: listener, until: .readable, milliseconds: nil)
                do throws(SystemError) {
                    guard let socket = try listener.accept() else { continue }
                    let caller = "a client of the control socket" + (socket.peer.map { " (pid \($0))" } ?? "")
                    let connection = ControlConnection(socket, ControlSession(by: caller, target), clients, loop)
                    guard clients.admit(connection) else {
                        connection.refuse()
                        continue
                    }
                    group.addTask { await connection.serve() }
                } catch {
                    // The process has no free descriptor. The client waits until there is one.
                    try? await Task.sleep(for: .milliseconds(100))
                }
            }
        }
    }
}
