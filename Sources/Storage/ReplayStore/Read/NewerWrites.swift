package import RegionFailover
package import ReplayFormat

/// How a write that a queue holds relates to an old write of the same key that would be queued behind it.
///
/// The cases are ordered by how strongly they speak against queueing the old write.
package enum WriteOrder: Sendable, Comparable {
    case older, unknown, newer
}

/// The evidence of when a write was made.
package struct WriteAge: Sendable {
    /// The write's identity; nil if a store assigned it, because such numbers are not issued in order.
    fileprivate var identity: WriteIdentity?
    package private(set) var place: Provenance?
    /// When this store first accepted the write; nil if that is unknown, or happened in another store.
    fileprivate var time: Timestamp?

    /// The age of a write of which only the identity is known, such as an exported one.
    package init(_ identity: WriteIdentity?) {
        self.identity = identity?.origin.assignedKind == nil ? identity : nil
    }

    /// The age of an entry or a dead letter; `time` is nil if the store's clock has been set back.
    package init(_ identity: WriteIdentity, at position: UInt64, of queue: UInt32, time: Timestamp?, _ log: RequeueLog)
    {
        self.init(identity)
        let earlier = log.provenance(at: position, of: queue)
        // The origin reveals an `--as-new` even where a service of an earlier release has not logged it.
        let isNew = earlier == nil && identity.origin.assignedKind != UInt8(ascii: "m")
        place = earlier ?? Provenance(queue: queue, position: position, isFirst: isNew)
        self.time = isNew ? time : nil
    }

    /// The same evidence as another store sees it, given that it comes from `store`.
    package func leaving(_ store: StoreID) -> Self {
        var age = self
        age.time = nil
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
        let isFirst = place == Provenance(queue: queue, position: position, isFirst: true)
        return Provenance(store: store, queue: queue, position: position, isFirst: isFirst)
    }

    /// Whether this write is newer or older than `other`; unknown unless there is evidence, and all of it agrees.
    package func order(to other: Self) -> WriteOrder {
        let answers = [orderByAcceptance(to: other), orderByNumber(to: other)].compactMap(\.self)
        return answers.first == answers.last ? answers.first ?? .unknown : .unknown
    }

    private func orderByAcceptance(to other: Self) -> WriteOrder? {
        guard let here = place, let there = other.place else { return nil }
        guard here.store == there.store, here.queue == there.queue else {
            guard let time, let otherTime = other.time, time != otherTime else { return nil }
            return time > otherTime ? .newer : .older
        }
        if here.position < there.position { return there.isFirst ? .older : nil }
        // Another store may have been rolled back since, and have given the lower position to a newer write.
        return here.position > there.position && here.isFirst && here.store == nil ? .newer : nil
    }

    private func orderByNumber(to other: Self) -> WriteOrder? {
        guard let own = identity, let theirs = other.identity, own.origin == theirs.origin,
            own.incarnation == theirs.incarnation, own.sequence != theirs.sequence
        else { return nil }
        return own.sequence > theirs.sequence ? .newer : .older
    }

    /// Raises each piece of evidence to that of `other`; returns false if the two have different kinds of evidence.
    fileprivate mutating func absorb(_ other: Self) -> Bool {
        guard identity?.origin == other.identity?.origin, identity?.incarnation == other.identity?.incarnation,
            place?.store == other.place?.store, place?.queue == other.place?.queue,
            place?.isFirst == other.place?.isFirst, (time == nil) == (other.time == nil)
        else { return false }
        if other.identity?.sequence ?? 0 > identity?.sequence ?? 0 { identity = other.identity }
        if other.place?.position ?? 0 > place?.position ?? 0 { place = other.place }
        if let own = time, let theirs = other.time { time = max(own, theirs) }
        return true
    }
}

extension RegionID {
    /// The byte after the UUID and the dot in an origin that a store or the tool has made up; nil for other origins.
    fileprivate var assignedKind: UInt8? {
        let (text, dash) = (rawValue, UInt8(ascii: "-"))
        let bytes = text.utf8.span
        guard bytes.count > 37, bytes[36] == UInt8(ascii: ".") else { return nil }
        return bytes[8] == dash && bytes[13] == dash && bytes[18] == dash && bytes[23] == dash ? bytes[37] : nil
    }
}

/// The writes that a queue holds for some keys, against which an old write is checked before it is queued again.
package struct NewerWrites {
    /// For each key, the newest evidence of each kind, so that a key with many writes takes no more memory.
    private var newest: [[UInt8]: [WriteAge]] = [:]

    package init() {}

    package var hasKeys: Bool { !newest.isEmpty }

    /// Starts to track a key; the writes of all other keys are ignored.
    package mutating func look(for key: [UInt8]) { newest[key] = newest[key] ?? [] }

    package func isLooking(for key: [UInt8]) -> Bool { newest[key] != nil }

    package mutating func note(_ key: [UInt8], _ age: WriteAge) {
        guard var known = newest[key] else { return }
        if !known.indices.contains(where: { known[$0].absorb(age) }) { known.append(age) }
        newest[key] = known
    }

    /// Whether any known write of the key is newer than the given one, or may be; `older` if the key has none.
    package func order(_ key: [UInt8], to age: WriteAge) -> WriteOrder {
        newest[key]?.map { $0.order(to: age) }.max() ?? .older
    }
}

/// Which of the writes that a command would queue again cannot safely go to the end of the queue.
package struct OrderFindings: Sendable {
    /// The positions of the writes whose key has a newer write, in ascending order.
    package private(set) var replaced: [UInt64] = []
    /// The positions of the writes whose key may have a newer write, and of the later writes of the same keys.
    package private(set) var undecided: [UInt64] = []
    private var undecidedKeys: Set<[UInt8]> = []

    package init() {}

    package var isEmpty: Bool { replaced.isEmpty && undecided.isEmpty }

    /// Records how the held writes relate to the next write, and returns the answer that applies to it.
    @discardableResult
    package mutating func add(_ order: WriteOrder, for key: [UInt8], at position: UInt64) -> WriteOrder {
        guard order != .unknown, !undecidedKeys.contains(key) else {
            undecidedKeys.insert(key)
            undecided.append(position)
            return .unknown
        }
        if order == .newer { replaced.append(position) }
        return order
    }
}
