package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// The differences between two stores.
package enum StoreDiff {
    /// One of the two stores.
    package enum Side: Sendable, Hashable { case first, second }

    /// The kind of a difference.
    package enum Kind: String, Sendable, Hashable {
        /// The writes are queued in this store, but not in the other.
        case queued
        /// The writes were accepted and have left the queue in this store, but the other never accepted them.
        case left
        /// The same identities are queued in both stores with different content; the time of queueing does not count.
        case content
        /// Only this store has the region.
        case region
    }

    /// What happened to writes in the store in which they are not queued.
    package enum Other: String, Sendable, Hashable {
        /// The store never accepted the writes.
        case never
        /// The store accepted the writes, and they have left the queue.
        case left
        /// Unknown, because the store has forgotten old identities.
        case forgotten
    }

    /// A range of writes with consecutive sequences.
    package struct Item: Sendable, Hashable {
        package var kind: Kind
        /// The store that has the writes.
        package var side: Side
        /// The range; nil for a whole region.
        package var range: IdentityRange?
        /// The positions of the writes, where positions are comparable between the stores.
        package var positions: ClosedRange<UInt64>?
        /// What happened to the writes in the other store; nil where `kind` implies it.
        package var other: Other?
    }

    /// The differences of one region.
    package struct Region: Sendable {
        package var region: RegionID
        package var items: [Item]
        /// The last position up to which both stores have had the same entries; nil where it is unknown.
        package var sameThrough: UInt64?
    }

    /// Compares two stores region by region.
    ///
    /// Both must have passed a full check.
    package static func regions(_ first: StoreReader, _ second: StoreReader) throws(HoldfastError) -> [Region] {
        let names = Set(try first.regionNames()).union(try second.regionNames())
        var regions: [Region] = []
        for name in names.sorted() {
            switch (try first.outline(of: name), try second.outline(of: name)) {
            case (let here?, let there?): regions.append(compare(name, here, there))
            case (let here, _):
                let side: Side = here == nil ? .second : .first
                regions.append(Region(region: name, items: [Item(kind: .region, side: side)], sameThrough: nil))
            }
        }
        return regions
    }

    private static func compare(_ name: RegionID, _ first: QueueOutline, _ second: QueueOutline) -> Region {
        let same = sameThrough(first, second)
        var items = missing(.first, first, second, same) + missing(.second, second, first, same)
        // Equal chains mean equal content.
        let known = same.map { $0 + 1 } ?? 0
        var hashes: [WriteIdentity: UInt64] = [:]
        for run in second.runs {
            for (identity, position) in run.entries where position >= known {
                hashes[identity] = second.hash(at: position)
            }
        }
        var differing: [IdentityRange] = []
        for run in first.runs {
            for (identity, position) in run.entries where position >= known {
                guard let hash = hashes[identity], hash != first.hash(at: position) else { continue }
                if differing.isEmpty || !differing[differing.count - 1].extend(by: identity) {
                    differing.append(IdentityRange(identity))
                }
            }
        }
        items += differing.map { Item(kind: .content, side: .first, range: $0) }
        return Region(region: name, items: items, sameThrough: same)
    }

    /// The last position up to which both have had the same entries.
    private static func sameThrough(_ first: QueueOutline, _ second: QueueOutline) -> UInt64? {
        // The chains agree up to some position, and differ everywhere after it. In a gap, the chain is unknown.
        let (ours, theirs) = (first.known, second.known)
        var same: UInt64?
        var (index, other) = (0, 0)
        while index < ours.count, other < theirs.count {
            let start = max(ours[index].lowerBound, theirs[other].lowerBound)
            var (low, high) = (start, min(ours[index].upperBound, theirs[other].upperBound))
            if ours[index].upperBound < theirs[other].upperBound { index += 1 } else { other += 1 }
            guard low <= high else { continue }
            guard first.chain(before: low) == second.chain(before: low) else { break }
            while low < high {
                let middle = high - (high - low) / 2
                if first.chain(before: middle) == second.chain(before: middle) {
                    low = middle
                } else {
                    high = middle - 1
                }
            }
            same = low - 1
        }
        return same
    }

    /// The writes that `here` has and `there` lacks.
    private static func missing(_ side: Side, _ here: QueueOutline, _ there: QueueOutline, _ same: UInt64?) -> [Item] {
        // After the last common position, positions are comparable only if the other store's queue ends there.
        let comparable = same.map { $0 + 1 == there.next ? UInt64.max : $0 } ?? 0
        var items: [Item] = []
        for run in here.runs {
            for part in run.range.without(there.queued) {
                for (piece, other) in there.fate(of: part) {
                    let start = run.position(of: piece.first)
                    let end = run.position(of: piece.last)
                    let positions = end <= comparable ? start...end : nil
                    items.append(Item(kind: .queued, side: side, range: piece, positions: positions, other: other))
                }
            }
        }
        for range in here.seen {
            for left in range.without(here.queued) {
                for (piece, other) in there.fate(of: left) where other == .never {
                    items.append(Item(kind: .left, side: side, range: piece, other: other))
                }
            }
        }
        return items
    }
}

extension StoreView {
    /// The parts of the controller's rows that the digest covers.
    fileprivate func controllerStates() throws(HoldfastError) -> [[UInt8]: [UInt8]] {
        var states: [[UInt8]: [UInt8]] = [:]
        for (key, fields) in try controllerRows() { states[key] = ControllerRows.timeless(key, fields) }
        return states
    }
}

extension StoreDiff {
    /// The names of other differences, in the numbers of a region or in data that belongs to no region.
    package struct State: Sendable, Hashable {
        /// Nil for data that belongs to no region.
        package var region: RegionID?
        package var names: [String]
    }

    /// Compares everything except the entries.
    ///
    /// For stores with the same regions, the result is empty if and only if their digests are equal.
    package static func state(_ first: StoreReader, _ second: StoreReader) throws(HoldfastError) -> [State] {
        let read = { (view: borrowing StoreView) throws(HoldfastError) in
            (
                digest: try StoreDigest(view), controller: try view.controllerStates(),
                history: try view.history().map(\.event)
            )
        }
        let (here, there) = (try first.look(read), try second.look(read))
        guard here.digest.whole != there.digest.whole else { return [] }
        var states: [State] = []
        for region in here.digest.regions {
            guard let other = there.digest.regions.first(where: { $0.region == region.region }),
                other.digest != region.digest
            else { continue }
            var names = differences(region.row, other.row)
            if names.isEmpty { names = ["received identities or lost entries"] }
            states.append(State(region: region.region, names: names))
        }
        var names: [String] = []
        if here.controller != there.controller { names.append("controller") }
        if here.history != there.history { names.append("history") }
        if states.isEmpty, names.isEmpty { names.append("lost entries of removed queues, or event numbers") }
        if !names.isEmpty { states.append(State(region: nil, names: names)) }
        return states
    }

    private static func differences(_ first: RegionRow, _ second: RegionRow) -> [String] {
        let fields: [(String, Bool)] = [
            ("headPosition", first.headPosition == second.headPosition),
            ("nextPosition", first.nextPosition == second.nextPosition), ("chain", first.chain == second.chain),
            ("counters", first.counters == second.counters),
            ("acknowledgedSinceEmpty", first.acknowledgedSinceEmpty == second.acknowledgedSinceEmpty),
            ("attempts", first.attempts == second.attempts),
            ("needsResync", first.needsResync == second.needsResync),
            (
                "pause",
                (first.isPaused, first.pausedUntil, first.pauseReason)
                    == (second.isPaused, second.pausedUntil, second.pauseReason)
            ), ("limits", first.limits == second.limits),
        ]
        return fields.filter { !$0.1 }.map(\.0)
    }
}
