public import HoldfastCore
internal import HoldfastPlatform
public import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The options of a replica.
public struct ReplicaOptions: Sendable {
    /// The member's name, which must be stable across restarts: 1 to 63 characters from `A-Z a-z 0-9 . _ -`.
    public var name: String
    /// How long a call waits for the outcome of a proposal; 10 s by default.
    public var proposalMilliseconds: Int64 = 10_000
    /// The maximum number of proposals that this process has in flight; 512 by default.
    ///
    /// Further calls throw `overloaded`.
    public var windowEntriesMax = 512
    /// The maximum total size of the proposals in flight, in bytes; 64 MiB by default.
    public var windowBytesMax = 64 << 20
    /// How often the replica syncs, reports to the other members, and compares digests; 1 s by default.
    public var maintenanceMilliseconds: Int64 = 1000
    /// By how many bytes the log must grow before the leader publishes another snapshot; 64 MiB by default.
    ///
    /// A snapshot is also due after one entry for each KiB of the interval, but not before 65,536 entries.
    ///
    /// For a larger store, the interval is the size of the last snapshot. If that exceeds the sum of this option and
    /// ``logRetainedBytes``, the log is trimmed as soon as two members have its entries on disk, and a snapshot is
    /// published only when a member needs one.
    public var snapshotEveryBytes: UInt64 = 64 << 20
    /// How many bytes the log keeps for members that are behind; 256 MiB by default.
    ///
    /// A member that is further behind must take a snapshot, so that the log can be trimmed.
    public var logRetainedBytes: UInt64 = 256 << 20
    /// The minimum number of applied entries that the log retains for briefly absent members; 4,096 by default.
    ///
    /// The log keeps fewer entries if their total size would exceed 64 MiB.
    public var logRetainedEntries: UInt64 = 4096
    /// The executor of the tasks that apply entries; nil, the default, for the global one.
    ///
    /// Appends are fastest if this is the event loop that the log and the callers use, because that avoids thread
    /// switches. Applying an entry occupies the loop for a few milliseconds at most.
    public var executor: (any TaskExecutor)?
    /// The logger of the replica.
    public var logger = Logger(label: "holdfast.replica")

    /// Creates options; all but the name have defaults.
    public init(name: String) { self.name = name }

    /// The time within which a working member reports again, with a margin.
    var reportMillisecondsMax: Int64 { max(3000, 3 * maintenanceMilliseconds) }
}

/// One member of a replicated controller: applies the log to its state machine, and proposes commands.
///
/// Entries are applied, and proposals complete, only while ``run()`` is running. Every replica can propose commands.
/// One replica at a time is the leader, which trims the log, publishes snapshots and marks silent regions as suspect.
public final class Replica: Sendable {
    /// How the replica receives committed log entries.
    enum Source: Sendable {
        /// The replica reads the entries from a log; see ``LogFollower``.
        case log(LogFollower.State)
        /// The engine delivers the entries through callbacks, and manages the log and the snapshots itself.
        case callbacks(PluggedEngine)
    }

    /// The engine that orders the commands.
    public let engine: any ConsensusEngine
    let source: Source
    /// The state machine.
    public let stateMachine: FailoverStateMachine
    /// The options with which the replica was created.
    public let options: ReplicaOptions
    let clock: LogClock
    let applied: AppliedSignal
    let proposals: ProposalTable
    let consumers = ConsumerRegistry()
    let gauges: StoreGauges
    let leases: LeaseTracker
    let primaryChanges: PrimaryChanges
    let whileLeading: (@Sendable (Replica) async throws -> Void)?

    // State that must agree shares one lock, and its type states the invariant. Only `admission` is ever taken while
    // another of these is held.
    let progress = Lock(ReplicaProgress())
    let duties = Lock(LeaderDuties())
    let condition: Lock<ReplicaCondition>
    /// Wakes the leader's tasks when this member's disk is faulty or it lags behind the others, so that it steps down.
    let faults = QueueSignal()
    let admission = Lock(SpaceAdmission())
    /// When this member last heard from each region, on its steady clock.
    let lastHeartbeats = Lock<[RegionID: Int64]>([:])
    /// The allocator of identities for writes that are appended without one; nil until the first such append.
    let identityAllocator = Lock<IdentityAllocator?>(nil)
    let servedBatches = Lock<[RegionID: ServedBatch]>([:])
    /// Set once this plug is one region's outbox.
    let outbox = Lock<Outbox?>(nil)

    package var isPlug: Bool { follower == nil }

    /// The members that a plug knew before its restart, and has not heard from since.
    var unheardMembers: [String] { if case .callbacks(let engine) = source { engine.unheardMembers } else { [] } }

    /// The reader of the log; nil for a plug.
    var follower: LogFollower? {
        if case .log(let state) = source { LogFollower(replica: self, state: state) } else { nil }
    }

    /// Set if this replica needs a snapshot and cannot get one: the newest snapshot's index, or 0 if none is published.
    ///
    /// Until it gets a snapshot, the replica applies nothing and cannot be the leader. Its reports prompt the leader to
    /// publish a new snapshot.
    public var missingSnapshot: UInt64? { progress.withLock { $0.missingSnapshot } }

    /// The index up to which this replica must still catch up with the log; nil once it has.
    ///
    /// Until then, its responses are slow or stale, so send requests to another replica. The replica of a ``RaftPlug``
    /// does not know the index, and always returns nil. To wait for such a replica to catch up, make a linearizable
    /// read.
    public var catchingUpTo: UInt64? {
        guard let last = progress.withLock({ $0.catchUpIndex }), last > stateMachine.applied.index else { return nil }
        return last
    }

    /// Whether this replica believes that it is the leader.
    public var isLeading: Bool { leaderSession != nil }

    /// The session for the leader's commands; nil unless this member is the leader.
    var leaderSession: ReplicaSession? { duties.withLock { $0.session } }

    /// The number of automatic failovers that this replica has performed since it was created.
    public var automaticFailovers: UInt64 { primaryChanges.count(.automatic) }

    /// Why the log could not be trimmed, or its history not be discarded; nil if the last attempts succeeded.
    ///
    /// Until a trim succeeds, the log grows. Everything else works.
    public var trimFailure: HoldfastError? { follower?.trimFailure }

    /// The replicated log that this replica reads.
    ///
    /// The replica of a ``RaftPlug`` reads none, so use ``engine`` there.
    public var log: any ReplicatedLog {
        guard let log = follower?.log else {
            preconditionFailure("the replica of a RaftPlug has no 'log': use its 'engine'")
        }
        return log
    }

    /// Creates a replica; nothing happens before ``run()``.
    ///
    /// - Parameters:
    ///   - stateMachine: The open state machine; the caller closes it.
    ///   - log: The log whose identity the state machine was opened with.
    ///   - transport: Transfers snapshots between members. Without it, a replica that needs deleted entries stops with
    ///     `needsSnapshot`, and the log keeps every entry that the slowest member needs.
    ///   - options: The options of the replica.
    ///   - whileLeading: Work that only one member may do, such as sending the queues to their regions. It runs while
    ///     this member is the leader, and its task is cancelled soon after the leadership is lost. If it throws, this
    ///     member steps down, and campaigns again after a short pause.
    ///   - time: The clock for proposals.
    public convenience init(
        _ stateMachine: FailoverStateMachine,
        _ log: any ReplicatedLog,
        transport: (any SnapshotTransport)? = nil,
        options: ReplicaOptions,
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil,
        time: any TimeSource = SystemTime()
    ) {
        self.init(
            stateMachine: stateMachine,
            engine: log,
            source: .log(LogFollower.State(log, transport: transport, stateMachine)),
            options: options,
            whileLeading: whileLeading,
            time: time
        )
    }

    init(
        stateMachine: FailoverStateMachine,
        engine: any ConsensusEngine,
        source: Source,
        options: ReplicaOptions,
        whileLeading: (@Sendable (Replica) async throws -> Void)?,
        time: any TimeSource
    ) {
        self.whileLeading = whileLeading
        self.stateMachine = stateMachine
        self.engine = engine
        self.source = source
        self.options = options
        gauges = StoreGauges(stateMachine.store.options.metrics)
        leases = LeaseTracker(time)
        primaryChanges = PrimaryChanges(options.logger)
        clock = LogClock(time, stateMachine.time, slackMilliseconds: options.reportMillisecondsMax)
        applied = AppliedSignal(stateMachine.applied.index)
        proposals = ProposalTable(options)
        condition = Lock(ReplicaCondition(options, at: clock.steadyMilliseconds))
    }

    /// Applies the log and does the replica's other work, until the task is cancelled or the replica must stop.
    ///
    /// On return, everything that was applied is on disk. Only one call may run at a time.
    ///
    /// - Throws: `HoldfastError`, with the reason why the replica has stopped: `logWentBack`, `logConflict`,
    ///   `unknownCommand`, `digestMismatch`, `needsSnapshot`, `full`, `ioFailed`, `poisoned` or `closed`. A replica
    ///   does not stop for a full disk: it waits for space.
    public func run() async throws {
        let failure = await withTaskGroup(of: HoldfastError?.self) { group in
            group.addTask {
                switch self.source {
                case .log(let state): await LogFollower(replica: self, state: state).run()
                case .callbacks(let engine): await engine.applier.run(for: self)
                }
            }
            // A plug applies entries on a thread of its own. If the disk blocks it, the other tasks must go on.
            let executor: (any TaskExecutor)? = if case .callbacks = source { globalConcurrentExecutor } else { nil }
            let initialIndex = stateMachine.applied.index
            let status = StoreRounds(synced: initialIndex)
            group.addTask(executorPreference: executor) { await self.runStoreMaintenance(status) }
            group.addTask(executorPreference: executor) {
                await self.exchangeReports(status, isRestart: initialIndex > 0)
            }
            group.addTask(executorPreference: executor) { await self.runElectionLoop() }
            for loop in [assessCondition, watchRegions, requestDigests] {
                group.addTask(executorPreference: executor) {
                    await loop()
                    return nil
                }
            }
            if isPlug {
                group.addTask(executorPreference: executor) {
                    // This loop ends with its success, and a task that ends would stop the replica.
                    async let opening: Void = self.openFirstSession()
                    await self.markAfterIgnoredRestores()
                    await opening
                    return nil
                }
            }
            var failure: HoldfastError?
            for await error in group {
                failure = failure ?? error
                group.cancelAll()
            }
            return failure
        }
        proposals.end(with: failure)
        applied.end()
        _ = try? await stateMachine.sync()
        follower?.storeLastReport()
        guard let failure else { return }
        gauges.report(.stopped, failure.code != .closed)
        await follower?.reportConfirmedLoss()
        throw failure
    }

    /// Applies entries, and delivers the outcomes of this process's proposals.
    func apply(_ entries: [LogEntry]) async throws(HoldfastError) {
        // On a full disk, apply entries one at a time. An acknowledgement can free space, so it must not be rolled back
        // together with an append that follows it.
        for batch in isWaitingForSpace ? entries.map({ [$0] }) : [entries] {
            let results = try await stateMachine.apply(batch, survivesFullDisk: true)
            assert(results.count == batch.count, "\(batch.count) entries have \(results.count) results")
            clock.recordApplied(stateMachine.time)
            for result in results { proposals.resolve(result) }
            applied.advance(to: stateMachine.applied.index)
        }
        endWaitingForSpace()
    }
}
