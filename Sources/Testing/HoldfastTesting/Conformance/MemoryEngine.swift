private import Dispatch
private import FoundationEssentials
internal import HoldfastPlatform
public import RaftApply
internal import ReplayStore

/// An in-memory, callback-based consensus engine for tests.
///
/// It supports up to three members, and imitates the behaviour of real engines that an integration must tolerate. Its
/// log contains internal entries, so the delivered indices have gaps. A follower learns that an entry is committed only
/// when the next entry arrives. On every start, a member restores its last snapshot and redelivers the entries after
/// it.
public final class MemoryEngine: PluggedCluster {
    /// The callbacks through which a member drives its state machine.
    public struct Callbacks: Sendable {
        let apply: @Sendable ([UInt8], UInt64) -> Void
        let snapshot: @Sendable (String) throws -> Void
        let restore: @Sendable (String) throws -> Void

        /// Creates callbacks.
        ///
        /// - Parameters:
        ///   - apply: Receives a committed entry and its index.
        ///   - snapshot: Writes the state into a file.
        ///   - restore: Replaces the state with the snapshot in a file.
        public init(
            apply: @escaping @Sendable ([UInt8], UInt64) -> Void,
            snapshot: @escaping @Sendable (String) throws -> Void,
            restore: @escaping @Sendable (String) throws -> Void
        ) { (self.apply, self.snapshot, self.restore) = (apply, snapshot, restore) }
    }

    fileprivate struct Member: Sendable {
        let callbacks: Callbacks
        /// The serial queue on which committed entries are passed to the member's `apply` callback.
        let thread = DispatchQueue(label: "engine")
        /// The last index that was delivered to this member.
        var handed: UInt64 = 0
    }

    fileprivate struct State: Sendable {
        /// The entries after ``deletedThrough``, without gaps; the engine's internal entries are empty.
        var entries: [[UInt8]] = []
        var deletedThrough: UInt64 = 0
        var running: [Int: Member] = [:]
        /// The members that have ever started, of which a majority must be running for the log to make progress.
        var known: Set<Int> = []
        /// The index and the file of each member's latest snapshot, which survives a restart of the member.
        var snapshots: [Int: (index: UInt64, path: String)] = [:]
        var leader = 0
        var snapshotCount = 0
        var random: SplitMix64
        /// Delayed and duplicated proposals, which are added to the log later.
        var late: [[UInt8]] = []

        var last: UInt64 { deletedThrough + UInt64(entries.count) }
        var hasMajority: Bool { running.count * 2 > known.count }
    }

    private let faults: MemoryLog.Faults
    private let directory: TemporaryDirectory
    private let state: Lock<State>

    /// Creates an engine with an empty log; `faults` can lose, duplicate and delay proposals.
    public init(seed: UInt64 = 1, faults: MemoryLog.Faults = .none) throws {
        self.faults = faults
        directory = try TemporaryDirectory()
        state = Lock(State(random: SplitMix64(seed: seed)))
    }

    /// The last index of the log.
    public var lastIndex: UInt64 { state.withLock { $0.last } }

    // MARK: Members

    /// Starts a member with its callbacks, which may be called before this returns.
    public func start(_ member: Int, _ callbacks: Callbacks) throws {
        let snapshot = state.withLock { state -> (index: UInt64, path: String)? in
            state.known.insert(member)
            if let own = state.snapshots[member] { return own }
            // The member has no snapshot of its own. If the log has been truncated, it cannot replay the log from the
            // start, so it gets the newest snapshot of another member.
            guard state.deletedThrough > 0 else { return nil }
            state.snapshots[member] = state.snapshots.values.max { $0.index < $1.index }
            return state.snapshots[member]
        }
        if let snapshot { try callbacks.restore(snapshot.path) }
        state.withLock { state in
            state.running[member] = Member(callbacks: callbacks, handed: snapshot?.index ?? 0)
            state.elect()
        }
        deliverCommitted()
    }

    /// Starts a member, and connects it to a plug.
    public func start(_ member: Int, _ plug: RaftPlug) async throws {
        let callbacks = Callbacks(
            apply: { plug.apply($0, at: $1) },
            snapshot: { try plug.snapshot(to: $0) },
            restore: { try plug.restore(from: $0) }
        )
        try start(member, callbacks)
        plug.connect { try await self.propose($0) }
    }

    /// Stops a member, and waits for its last callback to return.
    public func stop(_ member: Int) async throws {
        let stopped = state.withLock { state in
            defer { state.elect() }
            return state.running.removeValue(forKey: member)
        }
        guard let stopped else { return }
        await withCheckedContinuation { waiting in stopped.thread.async { waiting.resume() } }
    }

    /// Discards the snapshot of a stopped member.
    public func wipe(_ member: Int) async throws { state.withLock { $0.snapshots[member] = nil } }

    /// Makes another running member the leader.
    public func changeLeader() async throws {
        state.withLock { state in
            state.leader += 1
            state.elect()
        }
        deliverCommitted()
    }

    /// Stops all members.
    public func end() async { for member in 0..<3 { try? await stop(member) } }

    // MARK: Entries

    /// Adds an entry to the log; any member can call this.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable` if no quorum is running, or another error if an injected fault
    ///   makes the outcome unknown.
    public func propose(_ entry: [UInt8]) async throws {
        let isKnown = try state.withLock { state throws -> Bool in
            guard state.hasMajority else {
                throw HoldfastError(code: .logUnavailable, message: "No majority of the members runs.")
            }
            if state.random.happens(faults.unknownAndLost) { return false }
            if state.random.happens(faults.overtaken) {
                state.late.append(entry)
                return false
            }
            state.add(entry)
            if state.random.happens(faults.doubled) { state.late.append(entry) }
            if state.late.count > 3 {
                for entry in state.late { state.add(entry) }
                state.late = []
            }
            return !state.random.happens(faults.unknownButPut)
        }
        deliverCommitted()
        if !isKnown { throw NoResponse() }
    }

    /// The error for a proposal that may or may not have been added to the log.
    private struct NoResponse: Error {}

    /// Delivers the committed entries to each member on that member's thread.
    private func deliverCommitted() {
        for (number, member) in state.withLock({ $0.running }) {
            member.thread.async {
                while let next = self.state.withLock({ $0.next(for: number) }) {
                    if !next.bytes.isEmpty { member.callbacks.apply(next.bytes, next.index) }
                    self.state.withLock { $0.running[number]?.handed = next.index }
                }
            }
        }
    }

    // MARK: Snapshots

    /// Makes a member write a snapshot, and deletes the entries that no member needs any more.
    public func takeSnapshot(_ member: Int) async throws {
        let (running, number) = state.withLock { state in
            state.snapshotCount += 1
            return (state.running[member], state.snapshotCount)
        }
        guard let running else { return }
        let path = directory.appending("snapshot-\(number)")
        try await withCheckedThrowingContinuation { (waiting: CheckedContinuation<Void, any Error>) in
            // Use a separate queue, so that entries continue to be applied during the snapshot.
            DispatchQueue(label: "snapshot").async {
                waiting.resume(with: Result { try running.callbacks.snapshot(path) })
            }
        }
        state.withLock { state in
            state.snapshots[member] = (running.handed, path)
            state.deleteEntries()
        }
    }
}

extension MemoryEngine.State {
    /// Adds an entry, sometimes preceded by an internal entry of the engine.
    fileprivate mutating func add(_ entry: [UInt8]) {
        if Int.random(in: 0..<6, using: &random) == 0 { entries.append([]) }
        entries.append(entry)
    }

    /// Elects a running member, which starts its term with an internal entry.
    fileprivate mutating func elect() {
        guard hasMajority else { return }
        while running[leader % 3] == nil { leader += 1 }
        entries.append([])
    }

    /// Returns the next entry to deliver to a member; nil if the member does not know of another committed entry.
    fileprivate func next(for member: Int) -> (index: UInt64, bytes: [UInt8])? {
        guard hasMajority, let handed = running[member]?.handed else { return nil }
        let committed = member == leader % 3 ? last : last - 1
        let index = max(handed, deletedThrough) + 1
        return index <= committed ? (index, entries[Int(index - deletedThrough - 1)]) : nil
    }

    fileprivate mutating func deleteEntries() {
        let needed = snapshots.values.map(\.index) + running.values.map(\.handed)
        guard let through = needed.min(), through > deletedThrough else { return }
        entries.removeFirst(Int(through - deletedThrough))
        deletedThrough = through
    }
}
