package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// The differences between two stores.
package enum StoreDiff {
    /// One of the two stores.
    package enum Side: Sendable, Hashable { case first, second }

    /// The kind of a difference.
    package enum Kind: String, Sendable, Hashable {
        /// The writes are queued in the store that the item's `side` names, but not in the other store.
        case queued
        /// The writes have passed through the queue of the store that `side` names, but the other store never accepted
        /// them.
        case left
        /// The same identities are queued in both stores, but with different content; enqueue times are ignored.
        case content
        /// Only the store that the item's `side` names has the region.
        case region
    }

    /// What happened to writes in the store in which they are not queued.
    package enum Other: String, Sendable, Hashable {
        /// The store never accepted the writes.
        case never
        /// The store accepted the writes, and they have left the queue.
        case left
        /// Unknown, because the identities are older than the store's deduplication window.
        case forgotten
    }

    /// One difference between the stores: a range of writes with consecutive sequence numbers, or a whole region.
    package struct Item: Sendable, Hashable {
        package var kind: Kind
        /// The store that has the writes.
        package var side: Side
        /// The identities of the writes; nil if the difference is that only one store has the region.
        package var range: IdentityRange?
        /// The queue positions of the writes; nil unless both stores number these entries in the same way.
        package var positions: ClosedRange<UInt64>?
        /// What happened to the writes in the other store; nil where `kind` implies it.
        package var other: Other?
    }

    /// The regions that at least one of the stores has, in order.
    package static func regions(_ first: StoreReader, _ second: StoreReader) throws(HoldfastError) -> [RegionID] {
        let read = { (view: borrowing StoreView) throws(HoldfastError) in try view.regionRows().map(\.0) }
        return Set(try first.withSnapshot(read) + second.withSnapshot(read)).sorted()
    }

    /// Calls `body` with each difference between the writes of a region, as soon as it is found.
    ///
    /// Both stores must have passed a full check, and must not change meanwhile.
    package static func compare(
        _ region: RegionID,
        in first: StoreReader,
        and second: StoreReader,
        _ body: (Item) throws -> Void
    ) throws {
        let outlines = (try QueueOutline(first, region), try QueueOutline(second, region))
        guard case (let here?, let there?) = outlines else {
            return try body(Item(kind: .region, side: outlines.0 == nil ? .second : .first))
        }
        let same = try commonPrefixEnd(here, there)
        try reportDifferences(side: .first, here: here, there: there, commonPrefixEnd: same, body)
        try reportDifferences(side: .second, here: there, there: here, commonPrefixEnd: same, body)
    }

    /// Returns the last position up to which both queues received the same entries; nil if none can be established.
    private static func commonPrefixEnd(_ first: QueueOutline, _ second: QueueOutline) throws(HoldfastError) -> UInt64?
    {
        // The digest chains agree up to some position and differ everywhere after it, so a binary search finds that
        // position. The chain is unknown inside a gap, so search each range in which both queues know it.
        let (ours, theirs) = (first.known, second.known)
        var same: UInt64?
        var (index, other) = (0, 0)
        while index < ours.count, other < theirs.count {
            let start = max(ours[index].lowerBound, theirs[other].lowerBound)
            var (low, high) = (start, min(ours[index].upperBound, theirs[other].upperBound))
            if ours[index].upperBound < theirs[other].upperBound { index += 1 } else { other += 1 }
            guard low <= high else { continue }
            guard try first.chain(before: low) == second.chain(before: low) else { break }
            while low < high {
                let middle = high - (high - low) / 2
                if try first.chain(before: middle) == second.chain(before: middle) {
                    low = middle
                } else {
                    high = middle - 1
                }
            }
            same = low - 1
        }
        return same
    }

    /// Reports the writes that `here` has and `there` lacks; if `side` is `first`, also those whose content differs.
    private static func reportDifferences(
        side: Side,
        here: QueueOutline,
        there: QueueOutline,
        commonPrefixEnd same: UInt64?,
        _ body: (Item) throws -> Void
    ) throws {
        // After the last common position, positions are comparable only if the other store's queue ends there.
        let comparable = same.map { $0 + 1 == there.row.nextPosition ? UInt64.max : $0 } ?? 0
        var open: Item?
        func flush() throws {
            guard var item = open.take() else { return }
            if item.kind == .content || item.positions?.upperBound ?? 0 > comparable { item.positions = nil }
            try body(item)
        }
        // Collects the writes that are queued in `here` and that `there` never accepted, so that the final loop does
        // not report them a second time.
        var queued = IdentitySet()
        for (number, positions) in here.blocks.enumerated() {
            StoreProgress.report(
                .compare,
                positions.upperBound - here.row.headPosition,
                of: here.row.nextPosition - here.row.headPosition
            )
            // Skip a block that both queues still hold and up to which their hash chains agree: its entries are
            // identical.
            if positions.upperBound <= same ?? 0, positions.lowerBound >= there.row.headPosition, !there.row.hasGaps {
                continue
            }
            let entries = try here.entries(ofBlock: number)
            let hashes = try there.hashes(of: entries.map(\.write.identity))
            for entry in entries {
                let identity = entry.write.identity
                let hash = hashes[identity]
                if let hash, side == .second || hash == Chain.hash(entry.write) { continue }
                let (kind, other): (Kind, Other?) = hash == nil ? (.queued, there.fate(of: identity)) : (.content, nil)
                if other == .never, here.seen.contains(identity) { queued.insert(IdentityRange(identity)) }
                if open?.extend(kind, other, by: entry) == true { continue }
                try flush()
                let positions = entry.position...entry.position
                open = Item(kind: kind, side: side, range: IdentityRange(identity), positions: positions, other: other)
            }
        }
        try flush()
        queued.normalize()
        for range in here.seen.all.flatMap({ $0.subtracting(there.seen) }).flatMap({ $0.subtracting(queued) }) {
            guard let unknown = there.seen.aboveFloor(range) else { continue }
            try body(Item(kind: .left, side: side, range: unknown, other: .never))
        }
    }
}

extension StoreDiff.Item {
    /// Extends the item by an entry that has the same kind of difference and the next sequence and position.
    ///
    /// Returns whether the entry was added.
    fileprivate mutating func extend(_ kind: StoreDiff.Kind, _ other: StoreDiff.Other?, by entry: QueueEntry) -> Bool {
        guard self.kind == kind, self.other == other, let known = positions, known.upperBound + 1 == entry.position,
            range?.extend(by: entry.write.identity) == true
        else { return false }
        positions = known.lowerBound...entry.position
        return true
    }
}

extension StoreView {
    /// The controller's rows without their times, which is the form in which the store's digest covers them.
    fileprivate func controllerStates() throws(HoldfastError) -> [[UInt8]: [UInt8]] {
        var states: [[UInt8]: [UInt8]] = [:]
        for (key, fields) in try controllerRows() {
            states[key] = ControllerRows.withoutTimes(key: key, fields: fields)
        }
        return states
    }
}

extension StoreDiff {
    /// The differences outside the queued entries, either in a region's row or in store-wide data.
    package struct State: Sendable, Hashable {
        /// The region; nil for store-wide data.
        package var region: RegionID?
        package var names: [String]
    }

    /// Compares everything except the entries.
    ///
    /// For stores with the same regions, the result is empty if and only if their digests are equal.
    package static func compareState(_ first: StoreReader, _ second: StoreReader) throws(HoldfastError) -> [State] {
        let read = { (view: borrowing StoreView) throws(HoldfastError) in
            (
                digest: try StoreDigest(view), controller: try view.controllerStates(),
                history: try view.history().map(\.event)
            )
        }
        let (here, there) = (try first.withSnapshot(read), try second.withSnapshot(read))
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
