private import HoldfastPlatform
public import RaftApply
public import ReplayStore

/// An in-memory replicated log with fault injection, for tests.
///
/// It writes nothing to disk and replicates nothing. It meets the contract of `ReplicatedLog`, and deliberately
/// guarantees as little else as possible. With ``Faults``, it loses, duplicates and reorders proposals as a real engine
/// may, driven by a seeded random number generator. Test with a real engine too.
public final class MemoryLog: ReplicatedLog {
    /// The faults, each as a probability from 0 to 1.
    public struct Faults: Sendable, Hashable {
        /// A proposal is added to the log, but its caller gets an unknown outcome.
        public var unknownButPut = 0.0
        /// A proposal is not added to the log, and its caller gets an unknown outcome.
        public var unknownAndLost = 0.0
        /// A proposal is added a second time, at another index, after some other proposals.
        public var doubled = 0.0
        /// A proposal is delayed until later ones have been added, and its caller gets an unknown outcome.
        public var overtaken = 0.0
        /// An entry is delivered again before the next one.
        public var redelivered = 0.0
        /// A batch of entries is split across several deliveries.
        public var split = 0.3

        /// No faults, but deliveries are still split.
        public static var none: Self { Self() }
        /// A preset that enables every kind of fault, with probabilities from 0.1 to 0.3.
        public static var all: Self {
            var faults = Self()
            faults.unknownButPut = 0.1
            faults.unknownAndLost = 0.1
            faults.doubled = 0.1
            faults.overtaken = 0.2
            faults.redelivered = 0.2
            return faults
        }

        /// Creates settings that inject no faults but still split deliveries, like ``none``.
        public init() {}
    }

    fileprivate struct State: Sendable {
        var entries: [LogEntry] = []
        var nextIndex: UInt64 = 1
        var known: [ProposalID: UInt64] = [:]
        var trimmedThrough: UInt64 = 0
        var members: [String: MemberReport] = [:]
        var snapshot: SnapshotManifest?
        var leader: Leadership?
        var elections: UInt64 = 0
        var random: SplitMix64
        var faults: Faults
        var isReachable = true
        var refusesTrims = false
        var holdsDeliveries = false
        /// Delayed proposals, each of which is added after `after` other proposals.
        var late: [(after: Int, id: ProposalID, command: [UInt8])] = []
        var waiting: [UInt64: CheckedContinuation<Void, Never>] = [:]
        var nextWaiter: UInt64 = 0
        /// Incremented on every change, so that a task that reads the state and then waits cannot miss a wake-up.
        var version: UInt64 = 0
    }

    private let cluster: [UInt8]
    private let state: Lock<State>
    private let closed = Lock(false)

    /// Creates an empty log.
    public init(cluster: [UInt8] = Array("memory".utf8), seed: UInt64 = 1, faults: Faults = .none) {
        self.cluster = cluster
        state = Lock(State(random: SplitMix64(seed: seed), faults: faults))
    }

    private init(_ cluster: [UInt8], _ state: Lock<State>) {
        self.cluster = cluster
        self.state = state
    }

    /// Opens another connection to the same log, for another member; each connection is closed separately.
    public func connect() -> MemoryLog { MemoryLog(cluster, state) }

    // MARK: Control by a test

    /// The faults to inject; a change takes effect at once.
    public var faults: Faults {
        get { state.withLock { $0.faults } }
        set { state.withLock { $0.faults = newValue } }
    }

    /// Whether members can reach the log.
    public var isReachable: Bool {
        get { state.withLock { $0.isReachable } }
        set {
            state.withLock { $0.isReachable = newValue }
            wake()
        }
    }

    /// Whether the log refuses to be trimmed, like an engine whose user lacks the permission.
    public var refusesTrims: Bool {
        get { state.withLock { $0.refusesTrims } }
        set { state.withLock { $0.refusesTrims = newValue } }
    }

    /// Whether the log withholds deliveries, which simulates members that read slowly.
    public var holdsDeliveries: Bool {
        get { state.withLock { $0.holdsDeliveries } }
        set {
            state.withLock { $0.holdsDeliveries = newValue }
            wake()
        }
    }

    /// Every entry that was not trimmed.
    public var entries: [LogEntry] { state.withLock { $0.entries } }
    /// The last trimmed index; 0 if no entry was trimmed.
    public var trimmedThrough: UInt64 { state.withLock { $0.trimmedThrough } }

    /// Removes every entry above an index, like an engine that was restored from an older state.
    public func goBack(to index: UInt64) {
        state.withLock { state in
            state.entries.removeAll { $0.index > index }
            state.nextIndex = index + 1
            state.known = state.known.filter { $0.value <= index }
        }
        wake()
    }

    /// Skips `count` indices, like an engine that also has entries of its own.
    public func skipIndices(_ count: UInt64) {
        state.withLock { $0.nextIndex += count }
    }

    /// Ends the leadership of the current leader.
    public func endLeadership() {
        state.withLock { $0.leader = nil }
        wake()
    }

    // MARK: ReplicatedLog

    /// The identity of the log.
    public func identity() async throws(HoldfastError) -> LogIdentity {
        try check()
        return LogIdentity(cluster: cluster, lastIndex: state.withLock { $0.nextIndex - 1 })
    }

    /// Adds a command to the log, subject to ``faults``.
    public func propose(
        _ command: [UInt8],
        as id: ProposalID,
        while leadership: Leadership?
    ) async throws(HoldfastError) -> UInt64 {
        try check()
        guard command.count <= ReplicationLimits.commandBytesMax else {
            throw HoldfastError(
                code: .tooLarge,
                message: "An entry has at most 1 MiB; this one has \(command.count) bytes."
            )
        }
        defer { wake() }
        return try state.withLock { (state) throws(HoldfastError) in
            if let leadership, state.leader != leadership {
                throw HoldfastError(code: .notLeader, message: "This member is not the leader. Nothing was proposed.")
            }
            let faults = state.faults
            if state.random.happens(faults.unknownAndLost) { throw Self.unanswered }
            if state.random.happens(faults.overtaken) {
                state.late.append((Int.random(in: 1...4, using: &state.random), id, command))
                throw Self.unanswered
            }
            let index = state.put(command, id)
            if state.random.happens(faults.doubled) {
                state.late.append((Int.random(in: 1...8, using: &state.random), id, command))
            }
            if state.random.happens(faults.unknownButPut) { throw Self.unanswered }
            return index
        }
    }

    /// The entries above an index; ``faults`` can split deliveries and repeat entries.
    public func entries(after index: UInt64) -> any AsyncSequence<LogDelivery, any Error> {
        AsyncThrowingStream<LogDelivery, any Error> { continuation in
            let task = Task { await self.deliver(after: index, to: continuation) }
            continuation.onTermination = { _ in task.cancel() }
        }
    }

    private func deliver(
        after index: UInt64,
        to continuation: AsyncThrowingStream<LogDelivery, any Error>.Continuation
    ) async {
        var last = index
        while !Task.isCancelled {
            let version = state.withLock { $0.version }
            let (delivery, error) = state.withLock { state -> (LogDelivery?, HoldfastError?) in
                if isClosed || !state.isReachable { return (nil, Self.unavailable) }
                if last < state.trimmedThrough { return (.compacted(through: state.trimmedThrough), nil) }
                guard last < state.nextIndex else {
                    return (nil, HoldfastError(code: .logWentBack, message: "The log ends at \(state.nextIndex - 1)."))
                }
                var start = state.entries.firstIndex { $0.index > last } ?? state.entries.count
                guard start < state.entries.count, !state.holdsDeliveries else { return (nil, nil) }
                var end = start + 1
                while end < state.entries.count,
                    Double.random(in: 0..<1, using: &state.random) >= state.faults.split
                {
                    end += 1
                }
                if start > 0, state.random.happens(state.faults.redelivered) { start -= 1 }
                return (.entries(Array(state.entries[start..<end])), nil)
            }
            if let error { return continuation.finish(throwing: error) }
            guard let delivery else {
                await waitForChange(after: version)
                continue
            }
            continuation.yield(delivery)
            guard case .entries(let entries) = delivery else { return continuation.finish() }
            last = entries.last?.index ?? last
        }
        continuation.finish()
    }

    /// Returns the highest index that the log has assigned, which a linearizable read must wait for.
    public func barrier() async throws(HoldfastError) -> UInt64 {
        try check()
        return state.withLock { $0.nextIndex - 1 }
    }

    /// Removes the entries up to and including `index`, and forgets their proposal IDs for deduplication.
    public func trim(through index: UInt64) async throws(HoldfastError) {
        try check()
        guard !refusesTrims else {
            throw HoldfastError(code: .logUnavailable, message: "The log refuses to be trimmed.")
        }
        state.withLock { state in
            state.trimmedThrough = max(state.trimmedThrough, min(index, state.nextIndex - 1))
            let through = state.trimmedThrough
            state.entries.removeAll { $0.index <= through }
            state.known = state.known.filter { $0.value > through }
        }
    }

    /// Stores the report of a member.
    public func report(_ member: MemberReport) async throws(HoldfastError) {
        try check()
        state.withLock { $0.members[member.member] = member }
    }

    /// The last report of each member.
    public func members() async throws(HoldfastError) -> [MemberReport] {
        try check()
        return state.withLock { state in state.members.values.sorted { $0.member < $1.member } }
    }

    /// Removes the report of a member.
    public func forget(member: String) async throws(HoldfastError) {
        try check()
        state.withLock { $0.members[member] = nil }
    }

    /// Stores the manifest of a snapshot, unless the stored manifest has the same or a higher index.
    public func publish(_ snapshot: SnapshotManifest) async throws(HoldfastError) {
        try check()
        state.withLock { state in
            if snapshot.index > state.snapshot?.index ?? 0 { state.snapshot = snapshot }
        }
    }

    /// Returns the manifest of the published snapshot with the highest index; nil if none was published.
    public func newestSnapshot() async throws(HoldfastError) -> SnapshotManifest? {
        try check()
        return state.withLock { $0.snapshot }
    }

    /// Waits until there is no leader, and then runs `body` as the leader until it returns or the leadership ends.
    public func lead(as member: String, _ body: @escaping @Sendable (Leadership) async throws -> Void) async throws {
        while !Task.isCancelled {
            try check()
            let version = state.withLock { $0.version }
            let own = state.withLock { state -> Leadership? in
                guard state.leader == nil else { return nil }
                state.elections += 1
                let leadership = Leadership(member: member, token: Array("\(state.elections)".utf8))
                state.leader = leadership
                return leadership
            }
            guard let own else {
                await waitForChange(after: version)
                continue
            }
            defer {
                state.withLock { state in if state.leader == own { state.leader = nil } }
                wake()
            }
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await body(own) }
                group.addTask {
                    while !Task.isCancelled {
                        let (isOwn, version) = self.state.withLock { state in
                            (state.leader == own && state.isReachable && !self.isClosed, state.version)
                        }
                        guard isOwn else { return }
                        await self.waitForChange(after: version)
                    }
                }
                try await group.next()
                group.cancelAll()
            }
            return
        }
    }

    /// Closes this connection, and ends its deliveries.
    public func close() async {
        closed.withLock { $0 = true }
        wake()
    }

    // MARK: Waiting

    private static let unavailable = HoldfastError(code: .logUnavailable, message: "The log cannot be reached.")
    private static let unanswered = HoldfastError(code: .outcomeUnknown, message: "The log did not answer in time.")

    private var isClosed: Bool { closed.withLock { $0 } }

    private func check() throws(HoldfastError) {
        guard !isClosed, state.withLock({ $0.isReachable }) else { throw Self.unavailable }
    }

    private func wake() {
        let waiting = state.withLock { state in
            state.version += 1
            defer { state.waiting = [:] }
            return state.waiting
        }
        for waiter in waiting.values { waiter.resume() }
    }

    /// Returns when the state has changed since `version`, or when the task is cancelled.
    private func waitForChange(after version: UInt64) async {
        let number = state.withLock { state in
            state.nextWaiter += 1
            return state.nextWaiter
        }
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let isNow = state.withLock { state -> Bool in
                    if state.version != version || Task.isCancelled { return true }
                    state.waiting[number] = continuation
                    return false
                }
                if isNow { continuation.resume() }
            }
        } onCancel: {
            state.withLock { $0.waiting.removeValue(forKey: number) }?.resume()
        }
    }
}

extension MemoryLog.State {
    /// Adds a command unless its proposal ID is already in the log, and returns the command's index.
    ///
    /// It then adds the delayed proposals that have become due.
    fileprivate mutating func put(_ command: [UInt8], _ id: ProposalID) -> UInt64 {
        let index = known[id] ?? add(command, id)
        for place in late.indices { late[place].after -= 1 }
        for due in late where due.after <= 0 { _ = add(due.command, due.id) }
        late.removeAll { $0.after <= 0 }
        return index
    }

    private mutating func add(_ command: [UInt8], _ id: ProposalID) -> UInt64 {
        // Skip an index at random, as a real engine does for internal entries that the state machine never sees.
        nextIndex += UInt64.random(in: 0...1, using: &random)
        let index = nextIndex
        nextIndex += 1
        entries.append(LogEntry(index: index, term: UInt64(elections), command: command))
        if known[id] == nil { known[id] = index }
        return index
    }
}
