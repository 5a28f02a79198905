import HoldfastCore
import HoldfastStoreTools

/// Compares the entries of a move's source with the target's writes of the same keys.
///
/// A move keeps the order of its source. So a write that was ahead of an entry there is no reason to hold that entry
/// back, even if the target has it already, and an interrupted move can always continue.
struct MoveOrder {
    private let source: QueueAges
    private let sourceQueue: UInt32
    /// The ID of the source's store; nil if that is also the target's.
    private let sourceStore: StoreID?
    /// The positions that earlier runs of this move have announced, oldest first.
    private let earlierRuns: [ClosedRange<UInt64>]
    /// Whether memory is bounded by the source's keys rather than by the target's.
    private let tracksSource: Bool

    /// The target's writes, apart from those in the two other collections.
    private var foreign = NewerWrites()
    /// The writes that earlier runs have moved, by the last position that each run announced.
    private var moved: [UInt64: NewerWrites] = [:]
    /// The source's writes that the target has accepted too, and for each key the position of the last one.
    private var (shared, lastShared) = (NewerWrites(), [[UInt8]: UInt64]())
    private var sharedIdentities = IdentitySet()
    /// The number of writes that the target holds and has not got from this source.
    private(set) var heldOthers: UInt64 = 0

    init(_ source: QueueAges, queue: UInt32, in store: StoreID?, earlierRuns: [ClosedRange<UInt64>], tracksSource: Bool)
    {
        (self.source, sourceQueue, sourceStore) = (source, queue, store)
        (self.earlierRuns, self.tracksSource) = (earlierRuns, tracksSource)
    }

    /// Notes an entry of the source; `identity` is the one under which the target has accepted it, if it has.
    mutating func noteSource(_ entry: QueueEntry, acceptedAs identity: WriteIdentity?) {
        let key = entry.write.key
        if tracksSource { foreign.track(key) }
        guard let identity else { return }
        sharedIdentities.insert(IdentityRange(identity))
        shared.track(key)
        shared.record(key, age: source.age(of: entry))
        lastShared[key] = entry.position
    }

    /// Call this between the last entry of the source and the first write of the target.
    mutating func finishSource() { sharedIdentities.normalize() }

    mutating func noteTarget(_ write: OutstandingWrite, _ age: WriteAge) {
        guard !sharedIdentities.contains(write.identity) else { return }
        if !tracksSource { foreign.track(write.key) }
        guard let place = age.place, place.store == sourceStore, place.queue == sourceQueue,
            let run = earlierRuns.first(where: { $0.contains(place.position) })
        else {
            heldOthers += 1
            return foreign.record(write.key, age: age)
        }
        guard foreign.isTracking(write.key) else { return }
        moved[run.upperBound, default: NewerWrites()].track(write.key)
        moved[run.upperBound]?.record(write.key, age: age)
    }

    /// How the target's writes of the same key relate to an entry of the source.
    func order(to entry: QueueEntry) -> WriteOrder {
        let key = entry.write.key
        guard foreign.isTracking(key) || lastShared[key] != nil else { return .older }
        let own = source.age(of: entry)
        let travelled = sourceStore.map(own.exported) ?? own
        var order = foreign.order(key, to: travelled)
        for (end, writes) in moved where end < entry.position { order = max(order, writes.order(key, to: travelled)) }
        return entry.position < lastShared[key] ?? 0 ? max(order, shared.order(key, to: own)) : order
    }

    /// The provenance that the target records for an entry.
    func provenance(of entry: QueueEntry) -> Provenance {
        source.age(of: entry).provenance(movedFrom: entry.position, of: sourceQueue, in: sourceStore)
    }
}
