public import Holdfast
public import Logging
internal import Platform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The options of a replica.
public struct ReplicaOptions: Sendable {
    /// Its name among the members, the same after a restart: 1 to 63 of `A-Z a-z 0-9 . _ -`.
    public var name: String
    /// How long a call waits for the outcome of a proposal; 10 s by default.
    public var proposalMilliseconds: Int64 = 10_000
    /// The most proposals of this process under way at once; 512 by default.
    ///
    /// Further calls throw `overloaded`.
    public var windowEntriesMax = 512
    /// The most bytes of the proposals under way; 64 MiB by default.
    public var windowBytesMax = 64 << 20
    /// How often the replica syncs, reports to the other members, and compares digests; 1 s by default.
    public var maintenanceMilliseconds: Int64 = 1000
    /// By how many bytes the log must grow before the leader publishes another snapshot; 64 MiB by default.
    ///
    /// For a larger store, the interval is the size of the last snapshot. If that exceeds the sum of this option and
    /// ``logRetainedBytes``, the log is trimmed as soon as two members have its entries on disk, and a snapshot is
    /// published only when a member needs one.
    public var snapshotEveryBytes: UInt64 = 64 << 20
    /// How many bytes the log keeps for members that are behind; 256 MiB by default.
    ///
    /// A member that is further behind must take a snapshot, so that the log can be trimmed.
    public var logRetainedBytes: UInt64 = 256 << 20
    /// How many applied entries are kept in the log at least, for members that were away for a moment; 4,096 by
    /// default.
    ///
    /// The log keeps fewer entries if their total size would exceed 64 MiB.
    public var logRetainedEntries: UInt64 = 4096
    /// The executor of the tasks that apply entries; nil, the default, for the global one.
    ///
    /// An append is fastest if this is the event loop on which the log and the callers work: then it changes no thread.
    /// Applying an entry keeps the loop busy for some milliseconds at most.
    public var executor: (any TaskExecutor)?
    /// The logger of the replica.
    public var logger = Logger(label: "holdfast.replica")

    /// Creates options; all but the name have defaults.
    public init(name: String) { self.name = name }
}

/// One member of a replicated controller: applies the log to its state machine, and proposes commands.
///
/// Nothing is applied, and no proposal ends, unless ``run()`` is running. Every replica can propose commands. One
/// replica at a time leads: it trims the log, publishes snapshots, and makes silent regions suspect.
public final class Replica: Sendable {
    /// Where the entries come from.
    enum Source: Sendable {
        /// The replica reads them from a log, and fetches snapshots if it has a transport.
        case log(any ReplicatedLog, (any SnapshotTransport)?)
        /// The engine hands them over, and takes care of the log and of the snapshots.
        case callbacks(PluggedEngine)
    }

    /// The engine that orders the commands.
    public let engine: any ConsensusEngine
    let source: Source
    /// The state machine.
    public let stateMachine: FailoverStateMachine
    /// The former name of ``stateMachine``.
    @available(*, deprecated, renamed: "stateMachine")
    public var machine: FailoverStateMachine { stateMachine }
    /// How it runs.
    public let options: ReplicaOptions
    let clock: LogClock
    let applied: AppliedSignal
    let proposals: ProposalTable
    let board = ConsumerRegistry()
    let leases: LeaseTracker
    let growth = Lock(LogGrowth())
    /// When this member last heard from each region, by its own clock.
    let heard = Lock<[RegionID: Int64]>([:])
    let leading = Lock<ReplicaSession?>(nil)
    let trimming = Lock(RetryState())
    let admission = Lock(SpaceAdmission())
    let waitsForSpace = Lock(false)
    /// Whether a compaction is due or running, during which this member must not lead.
    let wantsCompaction = Lock(false)
    /// Held while entries are applied, and while another store replaces the current one.
    let storeChanges = AsyncSemaphore(1)
    let replaced = Lock<UInt64>(0)
    /// The identities for new writes; nil until the first of them.
    let numbers = Lock<ReplicaNumbers?>(nil)
    /// When this member last published its report; nil before the first one.
    let reportedAt = Lock<Int64?>(nil)
    let whileLeading: (@Sendable (Replica) async throws -> Void)?
    let missing = Lock<UInt64?>(nil)
    /// The last index of the log when this replica connected to it; nil before that.
    let end = Lock<UInt64?>(nil)

    /// The index of the newest snapshot if this replica needs it and cannot get it; 0 if none was published.
    ///
    /// Until it gets a snapshot, the replica applies nothing and does not lead. Its reports make the leading member
    /// publish another snapshot.
    public var missingSnapshot: UInt64? { missing.withLock { $0 } }

    /// The index up to which this replica must still catch up with the log; nil once it has.
    ///
    /// Until then, it answers late or from an old state: send requests to another replica. The replica of a ``RaftPlug``
    /// does not know the index, and always gives nil: there, a linearizable read ends once it has caught up.
    public var catchingUpTo: UInt64? {
        guard let last = end.withLock({ $0 }), last > stateMachine.applied.index else { return nil }
        return last
    }

    /// Whether this replica leads, as far as it knows.
    public var isLeading: Bool { leaderSession != nil }

    /// The session for the leader's commands, while this member leads.
    var leaderSession: ReplicaSession? { leading.withLock { $0 } }

    /// How often this replica has replaced a silent primary since it was created.
    public var automaticFailovers: UInt64 { replaced.withLock { $0 } }

    /// Why the last trim of the log failed; nil if it succeeded.
    ///
    /// Until a trim succeeds, the log grows. Everything else works.
    public var trimFailure: HoldfastError? { trimming.withLock { $0.failure } }

    /// The replicated log that this replica reads.
    ///
    /// The replica of a ``RaftPlug`` reads none, so use ``engine`` there.
    public var log: any ReplicatedLog {
        guard case .log(let log, _) = source else {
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
    ///     this member leads. Its task is cancelled soon after the leadership is lost. If it throws, this member gives
    ///     up the leadership, and campaigns again after a moment.
    ///   - time: The clock for proposals.
    public convenience init(
        _ stateMachine: FailoverStateMachine,
        _ log: any ReplicatedLog,
        transport: (any SnapshotTransport)? = nil,
        options: ReplicaOptions,
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil,
        time: any TimeSource = SystemTime()
    ) {
        self.init(stateMachine, log, .log(log, transport), options, whileLeading, time)
    }

    init(
        _ stateMachine: FailoverStateMachine,
        _ engine: any ConsensusEngine,
        _ source: Source,
        _ options: ReplicaOptions,
        _ whileLeading: (@Sendable (Replica) async throws -> Void)?,
        _ time: any TimeSource
    ) {
        self.whileLeading = whileLeading
        self.stateMachine = stateMachine
        self.engine = engine
        self.source = source
        self.options = options
        leases = LeaseTracker(time)
        clock = LogClock(time, stateMachine.time)
        applied = AppliedSignal(stateMachine.applied.index)
        proposals = ProposalTable(options)
    }

    /// Applies the log and does the replica's other work, until the task is cancelled or the replica must stop.
    ///
    /// On return, everything that was applied is on disk. Only one call may run at a time.
    ///
    /// - Throws: `HoldfastError`, with the reason why the replica has stopped: `logWentBack`, `logConflict`,
    ///   `unknownCommand`, `digestMismatch`, `needsSnapshot`, `full`, `ioFailed`, `poisoned` or `closed`. A replica
    ///   that reads a ``ReplicatedLog`` does not stop for a full disk: it waits for space.
    public func run() async throws {
        let failure = await withTaskGroup(of: HoldfastError?.self) { group in
            group.addTask {
                switch self.source {
                case .log(let log, let transport): await self.follow(log, transport)
                case .callbacks(let engine): await self.follow(engine)
                }
            }
            group.addTask { await self.maintain() }
            group.addTask {
                await self.watchRegions()
                return nil
            }
            group.addTask { await self.lead() }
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
        if let failure { throw failure }
    }
}

/// Pauses between retries, which grow and are partly random.
struct Backoff: Sendable {
    private var milliseconds: Int64 = 50

    /// Waits; returns at once when the task is cancelled.
    mutating func pause(_ source: any TimeSource) async {
        try? await source.sleep(milliseconds: Int64.random(in: milliseconds / 2...milliseconds))
        milliseconds = min(milliseconds * 2, 2000)
    }
}

// MARK: - Applying a log that the replica reads itself

extension Replica {
    /// Applies the log until the task is cancelled, or until an error stops the replica.
    func follow(_ log: any ReplicatedLog, _ transport: (any SnapshotTransport)?) async -> HoldfastError? {
        var wait = Backoff()
        let outage = LogThrottle()
        while !Task.isCancelled {
            do throws(HoldfastError) {
                try await checkIdentity(of: log)
                if outage.end() { options.logger.notice("The log is reached again") }
                if let transport { try await catchUpBySnapshot(log, transport) }
                try await reading {
                    try await self.checkLast(log)
                    let compacted = try await withTaskExecutorPreference(self.options.executor) {
                        try await self.applyEntries(log)
                    }
                    if let compacted { try await self.takeSnapshot(beyond: compacted, log, transport) }
                }
                wait = Backoff()
            } catch {
                if error.isDiskFull, stateMachine.failure == nil {
                    beginWaitingForSpace(error)
                    // The outcomes of the entries before the one that did not fit are only in the store.
                    hasNewState()
                } else if !error.isOutage {
                    return stateMachine.stop(error)
                } else if outage.admit() != nil {
                    options.logger.warning("The log cannot be reached", metadata: ["holdfast.error": "\(error)"])
                }
                await wait.pause(clock.source)
            }
        }
        return nil
    }

    /// Throws `logWentBack` if this is another log, or if the log ends before the last entry that this replica has
    /// applied.
    private func checkIdentity(of log: any ReplicatedLog) async throws(HoldfastError) {
        // Read the applied index first: entries may be applied while the log answers.
        let index = stateMachine.applied.index
        let identity = try await log.identity()
        guard identity.cluster == stateMachine.cluster else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The log is \(identity.cluster.hex), and this replica's is \(stateMachine.cluster.hex): the log was "
                    + "recreated. Nothing was applied. Point the replica to its log, or begin with a new directory."
            )
        }
        guard identity.lastIndex >= index else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The log ends at index \(identity.lastIndex), and this replica has applied \(index): the engine "
                    + "was restored from an older state, and has forgotten commands that were acknowledged. Nothing "
                    + "was changed. Keep this replica's directory: it has commands that the log has lost."
            )
        }
        // The last index may belong to no command, and then it is never applied. The barrier is the index of a command.
        let present = try await log.barrier()
        end.withLock { $0 = present }
    }

    /// Throws `logWentBack` if the log has no entry, or another one, at the last index that this replica has applied.
    ///
    /// Such a log was restored from an older state, and has grown since. If the log has deleted the entry, this cannot
    /// be checked.
    private func checkLast(_ log: any ReplicatedLog) async throws {
        let index = stateMachine.applied.index
        guard index > 0 else { return }
        for try await delivery in log.entries(after: index - 1) {
            guard case .entries(let entries) = delivery else { return }
            guard let entry = entries.first(where: { $0.index >= index }) else { continue }
            guard entry.index == index else {
                throw HoldfastError(
                    code: .logWentBack,
                    message:
                        "This replica has applied a command at index \(index), and the log has none there: the engine "
                        + "was restored from an older state, and has gone on since. Nothing was changed. Keep this "
                        + "replica's directory: it has commands that the log has lost."
                )
            }
            // `apply` throws if this is not the command that was applied.
            _ = try await storeChanges.with { try await stateMachine.apply([entry]) }
            return
        }
    }

    /// Applies entries until the log ends, or until it has deleted the next ones.
    ///
    /// - Returns: The index up to which entries are missing; a snapshot has them.
    private func applyEntries(_ log: any ReplicatedLog) async throws -> UInt64? {
        for try await delivery in log.entries(after: stateMachine.applied.index) {
            if let failure = stateMachine.failure { throw failure }
            switch delivery {
            case .entries(let entries):
                // On a full disk, an acknowledgement must not fail with the append after it, for which it can make room.
                for batch in isWaitingForSpace ? entries.map({ [$0] }) : [entries] {
                    try await storeChanges.with { try await take(batch) }
                    growth.withLock { $0.add(batch) }
                }
                endWaitingForSpace()
            case .compacted(let index): return index
            }
        }
        return nil
    }

    /// Runs `body`, which reads entries, and converts its errors; returns if the task was cancelled.
    private func reading(_ body: () async throws -> Void) async throws(HoldfastError) {
        do {
            try await body()
        } catch let error as HoldfastError {
            throw error
        } catch is CancellationError {
            return
        } catch {
            throw HoldfastError(code: .logUnavailable, message: "The log's entries have ended: \(error).")
        }
    }

    /// Applies entries, and delivers the outcomes of this process's proposals.
    func take(_ entries: [LogEntry]) async throws(HoldfastError) {
        let canRetry = if case .log = source { true } else { false }
        let results = try await stateMachine.apply(entries, survivesFullDisk: canRetry)
        clock.applied(stateMachine.time)
        for result in results { proposals.resolve(result) }
        applied.reach(stateMachine.applied.index)
    }
}
