/// How a write that a queue holds relates to an old write of the same key that would be queued behind it.
///
/// The cases are ordered by how strongly they speak against queueing the old write.
package enum WriteOrder: Sendable, Comparable {
    case older, unknown, newer
}

/// The writes that a queue holds for some keys, against which an old write is checked before it is queued again.
package struct NewerWrites {
    /// For each key, the newest evidence of each kind, so that a key with many writes takes no more memory.
    private var newest: [[UInt8]: [WriteAge]] = [:]

    package init() {}

    package var hasKeys: Bool { !newest.isEmpty }

    /// Starts to track a key; the writes of all other keys are ignored, and so are those with the empty key.
    package mutating func track(_ key: [UInt8]) { if !key.isEmpty { newest[key] = newest[key] ?? [] } }

    package func isTracking(_ key: [UInt8]) -> Bool { newest[key] != nil }

    package mutating func record(_ key: [UInt8], age: WriteAge) {
        guard var known = newest[key] else { return }
        if !known.indices.contains(where: { known[$0].mergeIfComparable(age) }) { known.append(age) }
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
    /// The key of the first dead letter that a queued write speaks against; nil if only other dead letters do.
    package internal(set) var queuedKey: [UInt8]?
    /// Whether an order is unknown because the newer writes may have left the queue, or never have been in it.
    package var hasUnseenWrites = false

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
