package import RegionFailover
package import ReplayFormat

/// The evidence of when a write was made.
///
/// A write is newer than another if this store accepted it later as a new write, or if the same writer gave it a higher
/// number. *Format* in the manual lists the cases.
package struct WriteAge: Sendable {
    /// The write's identity; nil if a store assigned it, because such numbers are not issued in order.
    private var identity: WriteIdentity?
    /// The earliest position that the write is known to have had.
    package private(set) var place: Provenance?
    /// The queue that holds the write now, and its position there; nil from the view of another store.
    private var present: (queue: UInt32, position: UInt64)?
    /// Bounds on the time at which this store accepted the write as a new one, or before which another store did.
    private var accepted = (earliest: Timestamp.earliest, latest: Timestamp.latest)
    /// The write's own timestamp; the latest possible time if it has none.
    private var timestamp = Timestamp.latest
    /// The write's own timestamp, or else the earliest time at which it is known to have existed.
    private var madeBy = Timestamp.latest
    /// Whether an application's log entry queued the write.
    ///
    /// Its time was then taken before the log ordered it, so it is no evidence against the writes of other queues.
    private var hasProposalTime = false

    /// The age of a write of which only the identity is known, such as an exported one.
    package init(_ identity: WriteIdentity?) {
        self.identity = identity.flatMap { AssignedOrigin(of: $0.origin) == nil ? $0 : nil }
    }

    /// The age of an entry or a dead letter.
    ///
    /// `earlier`: The recorded provenance; nil if the write was not queued again.
    /// `hasOrderedTimes`: False if the store's clock has been set back.
    package init(_ entry: QueueEntry, in queue: UInt32, from earlier: Provenance?, hasOrderedTimes: Bool) {
        self.init(entry.write.identity)
        let first =
            earlier ?? Provenance(ofNew: entry.write, at: entry.position, of: queue, enqueuedAt: entry.enqueuedAt)
        place = first.isKnown ? first : nil
        let time = acceptedAt
        present = (queue, entry.position)
        hasProposalTime = AssignedOrigin(of: entry.write.origin) == .committed
        if hasOrderedTimes, !hasProposalTime { accepted = (time ?? .earliest, time ?? entry.enqueuedAt) }
        timestamp = entry.write.timestamp ?? .latest
        madeBy = entry.write.timestamp ?? time ?? entry.enqueuedAt
    }

    /// When this store accepted the write as a new one; nil if it did not, or if that is unknown.
    private var acceptedAt: Timestamp? { place?.store == nil ? place?.time : nil }

    /// Whether the write may have existed at that time of this store's clock.
    func mayPredate(_ time: Timestamp) -> Bool { accepted.earliest <= time }

    /// The same evidence as another store sees it, given that it comes from `store`.
    package func exported(from store: StoreID) -> Self {
        var age = self
        age.accepted = (.earliest, .latest)
        age.present = nil
        age.place?.store = place?.store ?? store
        // The write was moved here from a third store. The target cannot tell whether that store has been rolled back
        // since, so the position there does not prove that the write is newer than others.
        if place?.store != nil { age.place?.isFirst = false }
        return age
    }

    /// The provenance that a move records for this write, which it takes from a position of a queue.
    ///
    /// `store`: The store of that queue; nil if the move stays within one store.
    package func provenance(movedFrom position: UInt64, of queue: UInt32, in store: StoreID?) -> Provenance {
        var source = Provenance(queue: queue, position: position, isFirst: false)
        source.isFirst = place.map { $0.isFirst && $0.isInQueue(of: source) && $0.position == position } ?? false
        source.store = store
        if store == nil, !hasProposalTime { source.time = acceptedAt }
        return source
    }

    /// Whether this write is newer or older than `other`; unknown unless there is evidence, and all of it agrees.
    package func order(to other: Self) -> WriteOrder {
        let answers = [orderByAcceptance(to: other), orderByNumber(to: other)].compactMap(\.self)
        guard let answer = answers.first else { return .unknown }
        return answer == answers.last ? answer : .unknown
    }

    /// A write whose own timestamp is earlier was made before it got here, so its later acceptance proves nothing.
    private func orderByAcceptance(to other: Self) -> WriteOrder? {
        if other.wasAppended(behind: self) { return .older }
        if wasAppended(behind: other) {
            // The write may have been accepted elsewhere first. And another store may have been rolled back since, and
            // have given the lower position to a newer write.
            return acceptedAt != nil && timestamp >= other.madeBy ? .newer : nil
        }
        if other.accepted.earliest > accepted.latest { return other.timestamp >= madeBy ? .older : nil }
        return accepted.earliest > other.accepted.latest && timestamp >= other.madeBy ? .newer : nil
    }

    /// Whether this write was first appended at a position behind one that `other` has had.
    private func wasAppended(behind other: Self) -> Bool {
        guard let place, place.isFirst else { return false }
        if let there = other.place, there.isInQueue(of: place), there.position < place.position { return true }
        guard let there = other.present else { return false }
        return place.store == nil && there.queue == place.queue && there.position < place.position
    }

    private func orderByNumber(to other: Self) -> WriteOrder? {
        guard let own = identity, let theirs = other.identity, own.origin == theirs.origin,
            own.incarnation == theirs.incarnation, own.sequence != theirs.sequence
        else { return nil }
        return own.sequence > theirs.sequence ? .newer : .older
    }

    /// Raises each piece of evidence to that of `other`; returns false if the two have different kinds of evidence.
    mutating func mergeIfComparable(_ other: Self) -> Bool {
        guard identity?.origin == other.identity?.origin, identity?.incarnation == other.identity?.incarnation,
            place?.store == other.place?.store, place?.queue == other.place?.queue,
            place?.isFirst == other.place?.isFirst, present?.queue == other.present?.queue,
            (accepted.earliest == .earliest) == (other.accepted.earliest == .earliest)
        else { return false }
        if other.identity?.sequence ?? 0 > identity?.sequence ?? 0 { identity = other.identity }
        if (other.accepted.earliest, other.place?.position ?? 0) > (accepted.earliest, place?.position ?? 0) {
            timestamp = other.timestamp
        }
        if other.place?.position ?? 0 > place?.position ?? 0 { place = other.place }
        if other.present?.position ?? 0 > present?.position ?? 0 { present = other.present }
        accepted = (max(accepted.earliest, other.accepted.earliest), max(accepted.latest, other.accepted.latest))
        madeBy = max(madeBy, other.madeBy)
        return true
    }
}

extension Provenance {
    /// The provenance of a write that is not recorded as queued again.
    package init(ofNew write: OutstandingWrite, at position: UInt64, of queue: UInt32, enqueuedAt: Timestamp) {
        // The origin reveals an `--as-new` even in an old store that has no record of it.
        let isNew = AssignedOrigin(of: write.origin) != .requeued
        self.init(queue: queue, position: position, isFirst: isNew, time: isNew ? enqueuedAt : nil)
    }
}

extension Timestamp {
    fileprivate static var earliest: Self { Self(milliseconds: .min) }
    fileprivate static var latest: Self { Self(milliseconds: .max) }
}
