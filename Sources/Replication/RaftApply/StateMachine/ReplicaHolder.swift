internal import HoldfastBytes
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The state of a replica: the writer thread's copy, and the copy that readers see.
final class ReplicaHolder: Sendable {
    /// An entry, the hash of its command, and for a `checkDigest` command the digest of the state before it.
    typealias Item = (entry: LogEntry, hash: Hash128, envelope: CommandEnvelope, digest: Hash128?)

    /// The copy that readers see, as of the last commit.
    struct Published: Sendable {
        var applied: RaftRows.Applied
        var machine: FailoverMachine?
        var queueBytes: UInt64
        var capacity: QueueCapacity
        var unqueued: [UnqueuedWrites]
        /// The index through which the state includes every entry of the log.
        var coveredIndex: UInt64
        var firstSessionIndex: UInt64?
        /// The index of the last entry that stored a digest; 0 if there is none.
        var lastDigestIndex: UInt64
        var hasChangedSinceDigest: Bool
        var lastChangeIndex: UInt64

        init(_ state: ReplicaState) {
            applied = state.applied
            machine = state.failover?.committed
            queueBytes = state.queueBytes
            capacity = state.capacity
            firstSessionIndex = state.sessions.firstIndex
            lastDigestIndex = state.digests.last ?? 0
            hasChangedSinceDigest = state.hasChangedSinceDigest
            lastChangeIndex = state.lastChangeIndex
            unqueued = state.unqueued
            coveredIndex = max(state.applied.lastCommandIndex, state.processedIndex)
        }
    }

    /// When the copy for the last rollback was made, which identifies the history of this state; nil without one.
    let rolledBackAt: Timestamp?
    /// The covered index as of the last sync.
    let durableIndex: Lock<UInt64>
    private let working: Lock<ReplicaState>
    private let visible: Lock<Published>

    init(_ transaction: borrowing StoreTransaction) throws(HoldfastError) {
        let state = try ReplicaState(transaction)
        rolledBackAt = transaction.lastRollback
        working = Lock(state)
        let published = Published(state)
        visible = Lock(published)
        durableIndex = Lock(published.coveredIndex)
    }

    var published: Published { visible.withLock { $0 } }

    /// Reloads the in-memory state from the store after an aborted transaction; false if the store cannot be read.
    func reload(from store: ReplayStore) async -> Bool {
        while true {
            do throws(HoldfastError) {
                try await store.transact { (transaction) throws(HoldfastError) in
                    transaction.failover = nil
                    let state = try ReplicaState(transaction)
                    self.working.withLock { $0 = state }
                }
                return true
            } catch {
                // This call writes nothing, so it fails on a full disk only if it shares a commit with a sync.
                guard error.isDiskFull else { return false }
            }
        }
    }

    func execute(_ items: [Item], _ transaction: inout StoreTransaction) throws(HoldfastError) -> [AppliedEntry] {
        try working.withLock { (state) throws(HoldfastError) in
            var results: [AppliedEntry] = []
            results.reserveCapacity(items.count)
            for item in items {
                results.append(try state.execute(item, &transaction))
            }
            transaction.forceCommit()
            try state.store(&transaction)
            return results
        }
    }

    /// Records that the entries through `index` include no further command; no entries may be applied during the call.
    func recordProcessed(through index: UInt64, in store: ReplayStore) async throws(HoldfastError) {
        guard index > published.coveredIndex else { return }
        try await store.transact { (transaction) throws(HoldfastError) in try transaction.setProcessedIndex(index) }
        working.withLock { $0.processedIndex = index }
        publish()
    }

    /// Makes the applied state visible to readers; call it after the commit.
    func publish() {
        let published = working.withLock { Published($0) }
        visible.withLock { $0 = published }
    }
}
