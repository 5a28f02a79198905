internal import RegionFailover
package import ReplayFormat

/// The newest known writes of some keys, against which an old write is checked before it is queued again.
///
/// Writes from one origin are compared by their numbers. All others are compared by an `order` that the caller gives
/// them, such as their position in a queue or the time at which they were queued.
package struct NewerWrites {
    /// For each key, the highest sequence number and the highest order of each incarnation of each origin.
    private var newest: [[UInt8]: [(identity: WriteIdentity, order: UInt64)]] = [:]

    package init() {}

    package var hasKeys: Bool { !newest.isEmpty }

    /// Starts to track a key; the writes of all other keys are ignored.
    package mutating func look(for key: [UInt8]) { newest[key] = newest[key] ?? [] }

    package mutating func note(_ key: [UInt8], _ identity: WriteIdentity, order: UInt64) {
        guard var known = newest[key] else { return }
        let index = known.firstIndex {
            $0.identity.origin == identity.origin && $0.identity.incarnation == identity.incarnation
        }
        if let index {
            if identity.sequence > known[index].identity.sequence { known[index].identity = identity }
            known[index].order = max(known[index].order, order)
        } else {
            known.append((identity, order))
        }
        newest[key] = known
    }

    /// Whether a known write of the key is newer than the given one.
    ///
    /// `ranksIncarnations`: Whether a lower incarnation is certainly older. Those of two stores can be unrelated.
    package func replaces(_ key: [UInt8], _ identity: WriteIdentity, order: UInt64, ranksIncarnations: Bool = true)
        -> Bool
    {
        newest[key]?.contains { known in
            guard known.identity.origin == identity.origin else { return known.order > order }
            if SeenRanges.Number(known.identity) > SeenRanges.Number(identity) { return true }
            return !ranksIncarnations && known.identity.incarnation != identity.incarnation && known.order > order
        } ?? false
    }
}
