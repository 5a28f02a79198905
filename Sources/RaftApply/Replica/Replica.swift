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
    /// With a transport for snapshots, the log is never trimmed beyond the newest snapshot. So it keeps about this many
    /// bytes.
    public var snapshotEveryBytes: UInt64 = 64 << 20
    /// How many bytes the log keeps for members that are behind; 256 MiB by default.
    ///
    /// A member that is further behind must take a snapshot, so that the log can be trimmed.
    public var logRetainedBytes: UInt64 = 256 << 20
    /// How many applied entries are kept in the log at least, for members that were away for a moment; 4,096 by
    /// default.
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
    let growth = Lock(LogGrowth())
    /// When this member last heard from each region, by its own clock.
    let heard = Lock<[RegionID: Int64]>([:])
    let leading = Lock<ReplicaSession?>(nil)
    let trimming = Lock(Trimming())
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
        clock = LogClock(time, stateMachine.time)
        applied = AppliedSignal(stateMachine.applied.index)
        proposals = ProposalTable(options)
    }

    /// Applies the log and does the replica's other work, until the task is cancelled or the replica must stop.
    ///
    /// On return, everything that was applied is on disk. Only one call may run at a time.
    ///
    /// - Throws: `HoldfastError`, with the reason why the replica has stopped: `logWentBack`, `logConflict`,
    ///   `unknownCommand`, `digestMismatch`, `needsSnapshot`, `full`, `ioFailed`, `poisoned` or `closed`.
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

/// The clock for proposals: the log's time, plus the time that has passed here since the last applied entry.
///
/// The wall clock can move it forward, but only as far as one command may move the log's time.
final class LogClock: Sendable {
    let source: any TimeSource
    private let last: Lock<(time: Timestamp, elapsed: Int64)>

    init(_ source: any TimeSource, _ time: Timestamp) {
        self.source = source
        last = Lock((time, source.elapsedMilliseconds))
    }

    /// Records the log's time after entries were applied.
    func applied(_ time: Timestamp) {
        let elapsed = source.elapsedMilliseconds
        last.withLock { $0 = (time, elapsed) }
    }

    /// The time for a proposal, and how long ago the last entry was applied.
    var now: (time: Timestamp, elapsedMilliseconds: Int64) {
        let (time, since) = last.withLock { $0 }
        let elapsed = max(0, source.elapsedMilliseconds - since)
        let passed = time.advanced(by: elapsed)
        let wall = Timestamp(milliseconds: source.wallMilliseconds)
        // The first command sets the log's time.
        guard time.milliseconds != 0 else { return (wall, elapsed) }
        // Use only half of the allowed step, as a margin for concurrent proposals of other members.
        let most = passed.advanced(by: ReplicationLimits.clockStepMilliseconds / 2)
        return (max(passed, min(wall, most)), elapsed)
    }
}

/// Resumes the tasks that wait for an index, once it is applied.
final class AppliedSignal: Sendable {
    private struct State: Sendable {
        var index: UInt64
        var isEnded = false
        var waiting: [(index: UInt64, number: UInt64, continuation: CheckedContinuation<Bool, Never>)] = []
        var next: UInt64 = 0
    }

    private let state: Lock<State>

    init(_ index: UInt64) { state = Lock(State(index: index)) }

    func reach(_ index: UInt64) {
        let ready = state.withLock { state -> [CheckedContinuation<Bool, Never>] in
            state.index = max(state.index, index)
            let ready = state.waiting.filter { $0.index <= state.index }
            state.waiting.removeAll { $0.index <= state.index }
            return ready.map(\.continuation)
        }
        for continuation in ready { continuation.resume(returning: true) }
    }

    func end() {
        let waiting = state.withLock { state in
            state.isEnded = true
            defer { state.waiting = [] }
            return state.waiting
        }
        for waiter in waiting { waiter.continuation.resume(returning: false) }
    }

    /// Returns true once `index` is applied; false when the replica has ended or the task is cancelled.
    func wait(for index: UInt64) async -> Bool {
        let number = state.withLock { state in
            state.next += 1
            return state.next
        }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let now = state.withLock { state -> Bool? in
                    if state.index >= index { return true }
                    if state.isEnded || Task.isCancelled { return false }
                    state.waiting.append((index, number, continuation))
                    return nil
                }
                if let now { continuation.resume(returning: now) }
            }
        } onCancel: {
            let waiter = state.withLock { state -> CheckedContinuation<Bool, Never>? in
                guard let place = state.waiting.firstIndex(where: { $0.number == number }) else { return nil }
                return state.waiting.remove(at: place).continuation
            }
            waiter?.resume(returning: false)
        }
    }
}
