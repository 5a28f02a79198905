private import Dispatch
public import HoldfastCore
internal import HoldfastPlatform
internal import ReplayFormat
public import ReplayStore

/// Connects a replicated controller to a consensus engine that has apply, snapshot and restore callbacks.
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
/// If the log also has the application's own entries, those can queue writes: see ``apply(appending:to:at:time:)``.
///
/// The engine manages the log, the snapshots and the membership. It may call back from any thread, even before
/// ``connect(isLeading:readIndex:propose:)``. No callback waits for the engine.
public final class RaftPlug: Sendable {
    /// The local replica, which exposes the state machine and whether this member is the leader.
    public let replica: Replica
    let engine: PluggedEngine
    private let running: Task<Void, Never>
    /// The queue on which snapshots are written and restored, because that blocks a thread for seconds.
    private let files = DispatchQueue(label: "holdfast.plug.files")

    /// Starts a member over an open state machine.
    ///
    /// ```swift
    /// let cluster = Array("orders".utf8)  // The name of the Raft group, which is the same on all members.
    /// let stateMachine = try await FailoverStateMachine.open(at: directory + "/state", cluster: cluster)
    /// let plug = RaftPlug(stateMachine, options: ReplicaOptions(name: "n1")) { replica in
    ///     // Only the leader delivers the queues.
    ///     try await ReplayService(ReplicatedController(replica), sinks: ["eu": HTTPSink(url: url)]).run()
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - stateMachine: The open state machine, which ``close()`` closes.
    ///   - options: The options of the member. Its name must be unique in the cluster and stable across restarts, so
    ///     use the engine's own member name. The options for the log, for snapshots and for the executor have no
    ///     effect.
    ///   - whileLeading: Work that only one member may do, such as sending the queues to their regions; see
    ///     ``Replica``.
    ///   - time: The clock for proposals.
    public init(
        _ stateMachine: FailoverStateMachine,
        options: ReplicaOptions,
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil,
        time: any TimeSource = SystemTime()
    ) {
        let engine = PluggedEngine(stateMachine, options, time)
        // A callback may block a thread of Swift's cooperative pool until entries are applied. To avoid a deadlock, the
        // plug applies them on its own queue.
        let thread = engine.applier.queue.dispatchQueue
        let replica = Replica(
            stateMachine: stateMachine,
            engine: engine,
            source: .callbacks(engine),
            options: options,
            whileLeading: whileLeading,
            time: time
        )
        (self.engine, self.replica) = (engine, replica)
        running = Task(executorPreference: ClosureExecutor { thread.async(execute: $0) }) {
            // Ignore the error here: it is also stored in `stateMachine.failure`, from which later calls throw it.
            try? await replica.run()
        }
    }

    /// Connects the plug to the engine; until then, all calls to a controller wait.
    ///
    /// The plug then opens the session that ``checkAppend(_:to:)`` needs, and retries until it has one.
    ///
    /// ```swift
    /// plug.connect(
    ///     isLeading: { engine.isLeader },
    ///     readIndex: { try await engine.readIndex() },
    ///     propose: { bytes in try await engine.propose(.holdfast(bytes)) }  // Tag the plug's entries.
    /// )
    /// ```
    ///
    /// - Parameters:
    ///   - isLeading: Returns whether this member is the engine's leader; it must not block. Without it, the members
    ///     elect a leader through the log, which costs log entries every second. They also do so while the engine's
    ///     leader is stalled or has stopped, so another member can lead in its place.
    ///   - readIndex: Returns the engine's read index: everything that was committed before the call is at or below it.
    ///     Without it, each linearizable read is an entry of the log.
    ///   - propose: Proposes an entry, and must work on followers too. ``apply(_:at:)`` must then receive the same
    ///     bytes on every member. The closure may return before the entry is committed. If it throws, or if the entry
    ///     is lost, the command is retried for up to ``ReplicaOptions/proposalMilliseconds``. Deduplication ensures
    ///     that the command is executed only once, even if every copy is committed.
    public func connect(
        isLeading: (@Sendable () -> Bool)? = nil,
        readIndex: (@Sendable () async throws -> UInt64)? = nil,
        propose: @escaping @Sendable (_ entry: [UInt8]) async throws -> Void
    ) {
        engine.connect(PluggedEngine.Connection(isLeading: isLeading, readIndex: readIndex, propose: propose))
    }

    /// Delivers a committed entry that the plug has proposed; an entry that was already applied has no effect.
    ///
    /// Deliver entries in log order. Omit those of the engine and of the application, or pass them as empty entries,
    /// which only advance ``durableIndex``, and may have index 0. The call returns before the entry is applied, but
    /// blocks while 32 MiB of entries are waiting to be applied.
    ///
    /// ```swift
    /// switch entry {
    /// case .holdfast(let bytes): plug.apply(bytes, at: index)
    /// case .command(let command): try state.apply(command, at: index)  // It calls apply(appending:to:at:time:).
    /// case .membership: plug.apply([], at: index)
    /// }
    /// ```
    ///
    /// The newest entries may be in memory only, so after a restart the engine must redeliver everything after its last
    /// snapshot, or after ``durableIndex``. A member that notices an omission stops with `logConflict`. If the member
    /// has stopped, the call does nothing, and every snapshot fails.
    public func apply(_ entry: some Sequence<UInt8>, at index: UInt64) {
        engine.deliver(LogEntry(index: index, command: Array(entry)))
    }

    /// The index through which the effects of all entries are on disk; 0 for a new member, and right after a rollback.
    ///
    /// After ``sync()`` or ``snapshot(to:)``, it covers every entry that was delivered before that call, even if the
    /// member restarts. After ``restore(from:)``, it covers the entries of the snapshot. Give it to an engine that asks
    /// the state machine where to resume the log.
    public var durableIndex: UInt64 { replica.stateMachine.holder.durableIndex.withLock { $0 } }

    /// Blocks until every delivered entry has been applied and is durable.
    ///
    /// Only some engines need this call, such as those that truncate their log without taking a snapshot.
    ///
    /// ```swift
    /// for (entry, index) in committed { try apply(entry, index) }
    ///
    /// // If your state is on disk, sync the plug first, so that it is never behind your state after a crash.
    /// try plug.sync()
    /// try state.commit()
    /// ```
    ///
    /// - Throws: `HoldfastError`, with `full`, `ioFailed`, `closed`, or the reason why the member has stopped.
    public func sync() throws(HoldfastError) {
        try runBlocking { () async throws(HoldfastError) in
            _ = try await self.waitUntilDeliveredIsApplied()
            _ = try await self.replica.stateMachine.sync()
        }
    }

    /// Writes a snapshot to a file, while further entries continue to be applied.
    ///
    /// On return, the file is durable and includes every entry that was delivered before the call, so the engine may
    /// delete those entries. The call blocks for several seconds if the state is large, so do not make it on a thread
    /// that handles the engine's messages.
    ///
    /// ```swift
    /// // Save your own state first, so that the plug's part is never the older one.
    /// try state.save(to: directory + "/application")
    /// try plug.snapshot(to: directory + "/holdfast")
    /// ```
    ///
    /// The file is built in a directory `holdfast-scratch-*` beside it. If the process is killed, the next snapshot in
    /// the same parent directory removes that.
    ///
    /// - Parameter path: The file to write, which is replaced atomically.
    /// - Throws: `HoldfastError`, with the reason why the member has stopped, `closed`, `damaged`, `full` or
    ///   `ioFailed`. Then the engine must keep its entries.
    public func snapshot(to path: String) throws(HoldfastError) {
        try runBlocking { () async throws(HoldfastError) in
            let processed = try await self.waitUntilDeliveredIsApplied()
            let stateMachine = self.replica.stateMachine
            let parent = FileSystem.parent(of: path)
            let directory = try system { () throws(SystemError) in try ScratchDirectory(in: parent) }
            defer { directory.remove() }
            let scratch = directory.path + "/snapshot"
            let store = stateMachine.storeName
            let wasRestored = stateMachine.holder.published.applied.isRestored
            var manifest = try await stateMachine.writeSnapshot(to: scratch)
            manifest.member = self.replica.options.name
            // Until a command follows a rollback, the state has no index in this log. A member that has missed the
            // rollback would take this snapshot for an old one.
            let isRollback = wasRestored && manifest.index == RaftRows.Applied.restoredIndex
            let trailer = SnapshotFile(manifest, store: store, isRollback: isRollback, processedIndex: processed)
            try trailer.append(to: scratch)
            try system { () throws(SystemError) in
                try FileSystem.rename(scratch, to: path)
                try FileSystem.syncDirectory(parent)
            }
            // The engine will not redeliver the entries that the snapshot covers, so make them durable in the live
            // store too; some of them may still be in memory only.
            _ = try await stateMachine.sync()
        }
    }

    /// Installs a snapshot from any member; has no effect if the local state is at least as recent.
    ///
    /// The snapshot is verified, and then replaces the state atomically. The engine may redeliver entries that the
    /// snapshot includes; they are skipped. To go back to an older snapshot, or to start a new cluster from one,
    /// restore the result of ``copyForRollback(_:to:epochSeen:)`` instead.
    ///
    /// ```swift
    /// try plug.restore(from: directory + "/holdfast")
    ///
    /// // If your state is on disk, make the plug durable at the snapshot's index before you install your part.
    /// plug.apply([], at: snapshotIndex)
    /// try plug.sync()
    /// try state.load(from: directory + "/application")
    /// ```
    ///
    /// - Throws: `HoldfastError`, with `damaged` if the file is incomplete or modified, `logWentBack` if it belongs to
    ///   another log, `needsSnapshot` if this member wrote it from a state that had diverged, `formatTooNew`, `full`,
    ///   `ioFailed`, `closed`, or the reason why the member has stopped. The state is then unchanged.
    public func restore(from path: String) throws(HoldfastError) {
        try runBlocking { () async throws(HoldfastError) in
            let pause = try await self.pauseApplyLoop()
            defer { pause.resume() }
            try await self.replica.restore(from: path, deliveredBy: self.engine)
        }
    }

    /// Stops this member and closes the state machine; later callbacks do nothing or fail.
    ///
    /// Later calls to a controller throw `closed`.
    public func close() async {
        await replica.consumers.acknowledgements.prepareToClose()
        running.cancel()
        await running.value
        await engine.storeKnownMembers()
        engine.close()
        await replica.stateMachine.close()
    }

    /// Waits until the store covers every delivered entry, and returns the index through which it does.
    private func waitUntilDeliveredIsApplied() async throws(HoldfastError) -> UInt64 {
        let pause = try await pauseApplyLoop()
        defer { pause.resume() }
        // The engine need not deliver the entries again that have added or forgotten a member.
        await engine.storeKnownMembers()
        return try await engine.applier.storeProcessedIndex()
    }

    /// Waits until every delivered entry is applied, then pauses the apply loop until the caller resumes the returned
    /// continuation.
    private func pauseApplyLoop() async throws(HoldfastError) -> CheckedContinuation<Void, Never> {
        while !engine.applier.queue.isClosed {
            try replica.checkNotWaitingForSpace()
            if let pause = await engine.applier.queue.pause() { return pause }
        }
        throw replica.stateMachine.failure ?? .plugClosed
    }

    /// Runs `body` on a thread of the plug, while the engine's thread waits.
    private func runBlocking(_ body: @escaping @Sendable () async throws(HoldfastError) -> Void) throws(HoldfastError) {
        let (end, failure) = (DispatchSemaphore(value: 0), Lock<HoldfastError?>(nil))
        Task(executorPreference: ClosureExecutor { [files] in files.async(execute: $0) }) {
            do throws(HoldfastError) { try await body() } catch { failure.withLock { $0 = error } }
            end.signal()
        }
        end.wait()
        if let failure = failure.withLock({ $0 }) { throw failure }
    }
}

extension ReplicatedController {
    /// Creates a controller on top of a callback-based engine.
    public convenience init(_ plug: RaftPlug, compressionLevel: Int = 1) {
        self.init(plug.replica, compressionLevel: compressionLevel)
    }
}
