private import Dispatch
public import Holdfast
internal import Platform
public import ReplayStore

/// Connects a replicated controller to a consensus engine that calls back: to apply an entry, to write a snapshot, and to
/// restore one.
///
/// ```swift
/// let plug = RaftPlug(stateMachine, options: ReplicaOptions(name: "n1"))
/// let engine = try MyEngine(
///     apply: { bytes, index in plug.apply(bytes, at: index) },
///     snapshot: { path in try plug.snapshot(to: path) },
///     restore: { path in try plug.restore(from: path) }
/// )
/// plug.connect { entry in try await engine.propose(entry) }
/// let controller = ReplicatedController(plug)
/// ```
///
/// The engine keeps the log, the snapshots and the members. It may call back from any thread, and before
/// ``connect(isLeading:readIndex:propose:)``. No callback waits for the engine.
public final class RaftPlug: Sendable {
    /// This member: its state machine, and whether it leads.
    public let replica: Replica
    private let engine: PluggedEngine
    private let running: Task<Void, Never>
    /// Writes and restores snapshots, which keeps a thread busy for seconds.
    private let files = DispatchQueue(label: "holdfast.plug.files")

    /// Starts a member over an open state machine.
    ///
    /// - Parameters:
    ///   - stateMachine: The open state machine, which ``close()`` closes.
    ///   - options: The options of the member. Its name must be another one on each member, and the same after a restart:
    ///     use the engine's own. The options for the log, for snapshots and for the executor have no effect.
    ///   - whileLeading: Work that only one member may do, such as sending the queues to their regions; see ``Replica``.
    ///   - time: The clock for proposals.
    public init(
        _ stateMachine: FailoverStateMachine,
        options: ReplicaOptions,
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil,
        time: any TimeSource = SystemTime()
    ) {
        let engine = PluggedEngine(stateMachine, options, time)
        // A callback can block a thread that runs Swift's tasks, and wait there for entries. So a thread of the plug
        // applies them.
        // The user's own work must not hold it up.
        let thread = DispatchQueue(label: "holdfast.plug")
        let work = whileLeading.map { work -> @Sendable (Replica) async throws -> Void in
            { replica in
                try await withTaskExecutorPreference(globalConcurrentExecutor) { try await work(replica) }
            }
        }
        let replica = Replica(stateMachine, engine, .callbacks(engine), options, work, time)
        (self.engine, self.replica) = (engine, replica)
        running = Task(executorPreference: HandedExecutor { thread.async(execute: $0) }) {
            // The error is also in `stateMachine.failure`, and every call throws it.
            try? await replica.run()
        }
    }

    /// Tells how to reach the engine; until then, every call of a controller waits.
    ///
    /// - Parameters:
    ///   - isLeading: Whether this member of the engine leads; must answer at once. Without it, the members choose a leader
    ///     through the log, which takes an entry a second.
    ///   - readIndex: Returns the engine's read index: everything that was committed before the call is at or below it.
    ///     Without it, each linearizable read is an entry of the log.
    ///   - propose: Proposes an entry, also on a member that does not lead; ``apply(_:at:)`` then gets the same bytes on
    ///     every member. It may return before the entry is committed. If it throws, or if the entry gets lost, a command is
    ///     proposed again for ``ReplicaOptions/proposalMilliseconds``. It is executed once, even if all copies arrive.
    public func connect(
        isLeading: (@Sendable () -> Bool)? = nil,
        readIndex: (@Sendable () async throws -> UInt64)? = nil,
        propose: @escaping @Sendable (_ entry: [UInt8]) async throws -> Void
    ) {
        engine.connect(PluggedEngine.Connection(isLeading: isLeading, readIndex: readIndex, propose: propose))
    }

    /// Takes a committed entry; has no effect if it was applied before.
    ///
    /// The entries must come in order, and without those that are the engine's own, or with these as empty ones. The call
    /// returns before the entry is applied, but waits for the disk while 32 MiB of entries are ahead. After a restart, the
    /// engine must repeat everything after its last snapshot, or after the index in `stateMachine.applied`: the newest entries
    /// were in memory only. If the member has stopped, the call does nothing, and each snapshot fails.
    public func apply(_ entry: some Sequence<UInt8>, at index: UInt64) {
        engine.handed.put(LogEntry(index: index, command: Array(entry)))
    }

    /// Returns when everything that was handed over is applied, and on the disk.
    ///
    /// Only engines that ask for it need this call, such as those that delete entries without a snapshot.
    ///
    /// - Throws: `HoldfastError`, with `ioFailed`, `closed`, or the reason why the member has stopped.
    public func sync() throws(HoldfastError) {
        try wait { () async throws(HoldfastError) in
            try await self.pause().resume()
            _ = try await self.replica.stateMachine.sync()
        }
    }

    /// Writes the state into a file, while more entries are applied.
    ///
    /// On return, the file has all entries that were handed over before the call, and is on the disk: the engine may delete
    /// them. The call takes some seconds for a large state, so it must not hold up the engine's messages.
    ///
    /// - Parameter path: The file, which is replaced in one step.
    /// - Throws: `HoldfastError`, with the reason why the member has stopped, `closed`, `damaged`, `full` or `ioFailed`.
    ///   Then the engine must keep its entries.
    public func snapshot(to path: String) throws(HoldfastError) {
        try wait { () async throws(HoldfastError) in
            try await self.pause().resume()
            let stateMachine = self.replica.stateMachine
            let scratch = path + ".new"
            try Self.removeLeftovers(of: scratch)
            let store = stateMachine.storeName
            var manifest = try await stateMachine.writeSnapshot(to: scratch)
            manifest.member = self.replica.options.name
            try SnapshotFile(manifest, store: store).append(to: scratch)
            try system { () throws(SystemError) in
                try FileSystem.rename(scratch, to: path)
                try FileSystem.syncDirectory(FileSystem.parent(of: path))
            }
            // The engine will not repeat these entries, and some are only in memory until now.
            _ = try await stateMachine.sync()
        }
    }

    /// Removes what a process has left that was killed while it wrote a snapshot.
    private static func removeLeftovers(of scratch: String) throws(HoldfastError) {
        let parent = FileSystem.parent(of: scratch)
        guard let name = scratch.split(separator: "/").last else { return }
        try system { () throws(SystemError) in
            if FileSystem.exists(scratch) { try FileSystem.remove(scratch) }
            for other in try FileSystem.names(in: parent) where other.hasPrefix(name + ".scratch-") {
                try FileSystem.removeTree(parent + "/" + other)
            }
        }
    }

    /// Replaces the state by a snapshot of any member; has no effect if the state is as new.
    ///
    /// Entries that the snapshot has may come again.
    ///
    /// - Throws: `HoldfastError`, with `damaged` if the file is incomplete or changed, `logWentBack` if it belongs to another
    ///   log, `needsSnapshot` if this member has written it from a wrong state, `formatTooNew`, `full`, `ioFailed`, `closed`,
    ///   or the reason why the member has stopped. Then the state is as it was.
    public func restore(from path: String) throws(HoldfastError) {
        try wait { () async throws(HoldfastError) in
            let pause = try await self.pause()
            defer { pause.resume() }
            let (replica, file) = (self.replica, try SnapshotFile(of: path))
            guard file.manifest.member != replica.options.name || !replica.stateMachine.directory.distrusts(file.store)
            else {
                throw HoldfastError(
                    code: .needsSnapshot,
                    message:
                        "This member has written the snapshot '\(path)' from a state that was wrong. Nothing was changed. "
                        + "Remove the engine's data of this member, so that it gets a snapshot of another one."
                )
            }
            let isNew = try await replica.stateMachine.install(file.manifest, overNewer: file.isRollback) {
                (copy) throws(HoldfastError) in try file.copyStore(from: path, to: copy)
            }
            guard isNew else { return }
            self.engine.begin.withLock { $0 = nil }
            replica.hasNewState()
        }
    }

    /// Copies a snapshot, so that members restore the copy even if their state is newer.
    ///
    /// Use it to go back to an older state on purpose: give the copy to the engine's own command that restores a snapshot on
    /// all members. The engine must go on above the indices that it has used.
    ///
    /// - Parameters:
    ///   - path: A file of ``snapshot(to:)``.
    ///   - copy: The file to write, which must not exist.
    /// - Throws: `HoldfastError`, with `damaged`, `alreadyExists`, `full` or `ioFailed`.
    public static func copyForRollback(_ path: String, to copy: String) throws(HoldfastError) {
        var file = try SnapshotFile(of: path)
        file.isRollback = true
        try file.copyStore(from: path, to: copy)
        do throws(HoldfastError) {
            try file.append(to: copy)
        } catch {
            try? FileSystem.remove(copy)
            throw error
        }
    }

    /// Ends the work of this member, and closes the state machine; later callbacks do nothing, or fail.
    public func close() async {
        running.cancel()
        await running.value
        engine.close()
        await replica.stateMachine.close()
    }

    /// Waits until everything that was handed over is applied; nothing more is applied until the result is resumed.
    private func pause() async throws(HoldfastError) -> CheckedContinuation<Void, Never> {
        if let pause = await engine.handed.pause() { return pause }
        throw replica.stateMachine.failure
            ?? HoldfastError(code: .closed, message: "The plug was closed. Nothing was written or changed.")
    }

    /// Runs `body` on a thread of the plug, while the engine's thread waits.
    private func wait(_ body: @escaping @Sendable () async throws(HoldfastError) -> Void) throws(HoldfastError) {
        let (end, failure) = (DispatchSemaphore(value: 0), Lock<HoldfastError?>(nil))
        Task(executorPreference: HandedExecutor { [files] in files.async(execute: $0) }) {
            do throws(HoldfastError) { try await body() } catch { failure.withLock { $0 = error } }
            end.signal()
        }
        end.wait()
        if let failure = failure.withLock({ $0 }) { throw failure }
    }
}

extension ReplicatedController {
    /// Creates a controller over an engine with callbacks.
    public convenience init(_ plug: RaftPlug, compressionLevel: Int = 1) {
        self.init(plug.replica, compressionLevel: compressionLevel)
    }
}
