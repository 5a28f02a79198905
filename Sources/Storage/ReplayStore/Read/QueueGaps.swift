package import HoldfastBytes
package import RegionFailover
package import ReplayFormat

/// Classifies the positions for which a queue has no entry as either expected or damage.
///
/// A missing position at or after the head is damage, unless the table `lost` records it as a gap that a recovery or a
/// deliberate removal left.
package struct QueueGaps: Sendable {
    /// The queue's row; nil if the region or this queue was removed.
    package let row: RegionRow?
    /// The gaps that the table `lost` lists, in order and without overlaps.
    private let noted: [ClosedRange<UInt64>]

    package init(row: RegionRow?, noted: [ClosedRange<UInt64>]) {
        self.row = row
        self.noted = noted.reduce(into: []) { all, range in
            guard let last = all.last, last.upperBound >= range.lowerBound else { return all.append(range) }
            all[all.count - 1] = last.lowerBound...max(last.upperBound, range.upperBound)
        }
    }

    /// Whether the table `lost` lists every position of `range` as a gap.
    package func areRecorded(_ range: ClosedRange<UInt64>) -> Bool { unrecorded(in: range).isEmpty }

    /// Given a `range` of positions without entries, returns the parts that are damage: those at or after the head that
    /// the table `lost` does not list.
    package func missing(in range: ClosedRange<UInt64>) -> [ClosedRange<UInt64>] {
        guard let row, range.upperBound >= row.headPosition else { return [] }
        return unrecorded(in: max(range.lowerBound, row.headPosition)...range.upperBound)
    }

    /// Given a `range` of positions without entries, returns the parts that are absent because the queue's head has
    /// moved past them, excluding recorded gaps.
    package func behindHead(in range: ClosedRange<UInt64>) -> [ClosedRange<UInt64>] {
        guard let row else { return [range] }
        guard range.lowerBound < row.headPosition else { return [] }
        return unrecorded(in: range.lowerBound...min(range.upperBound, row.headPosition - 1))
    }

    /// Returns the parts of `range` that the table `lost` does not list as gaps.
    package func unrecorded(in range: ClosedRange<UInt64>) -> [ClosedRange<UInt64>] {
        var parts: [ClosedRange<UInt64>] = []
        var next = range.lowerBound
        for known in noted[noted.partitionPoint { $0.upperBound >= range.lowerBound }...] {
            guard known.lowerBound <= range.upperBound else { break }
            if known.lowerBound > next { parts.append(next...(known.lowerBound - 1)) }
            guard known.upperBound < range.upperBound else { return parts }
            next = known.upperBound + 1
        }
        return parts + [next...range.upperBound]
    }
}

extension StoreView {
    /// Returns the information needed to decide which missing positions in a region's queue `number` are damage.
    package func gaps(of region: RegionID, queue number: UInt32) throws(HoldfastError) -> QueueGaps {
        guard let row = try regionRow(region), row.number == number else { return QueueGaps(row: nil, noted: []) }
        return QueueGaps(row: row, noted: try recordedGaps(of: region, queue: number).map(\.range))
    }

}

extension RowReader where Self: ~Copyable {
    /// Returns the gaps that the table `lost` records for a queue, each with the digest from which the queue's hash
    /// chain continues after the gap.
    ///
    /// Damaged rows of the table are ignored.
    package func recordedGaps(
        of region: RegionID,
        queue number: UInt32
    ) throws(HoldfastError) -> [(range: ClosedRange<UInt64>, anchor: Hash128)] {
        let prefix = Key.lostPrefix(region, queue: number)
        var noted: [(ClosedRange<UInt64>, Hash128)] = []
        try scan(.lost, from: prefix) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            guard let (place, lost) = try? LostRow.read(key, value) else { return true }
            if lost.isGap { noted.append((place.first...place.last, lost.anchor)) }
            return true
        }
        return noted
    }

    /// Calls `body` with each range of positions that was deliberately removed from the middle of a queue, from
    /// `position` on, until it returns false.
    package func forEachRemoval(
        of region: RegionID,
        queue number: UInt32,
        from position: UInt64,
        _ body: (ClosedRange<UInt64>) -> Bool
    ) throws(HoldfastError) {
        let prefix = Key.lostPrefix(region, queue: number)
        try scan(.lost, from: prefix + Key.number(position)) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            let (place, lost) = try format("A row of 'lost'") { () throws(FormatError) in try LostRow.read(key, value) }
            return !lost.isRemoval || body(place.first...place.last)
        }
    }
}

extension StoreView {
    /// Calls `body` with the position of each block from `position` on, until it returns false; it reads only the keys.
    package func forEachBlockPosition(
        of queue: UInt32,
        from position: UInt64,
        _ body: (UInt64) -> Bool
    ) throws(HoldfastError) {
        try scanKeys(.queue(queue), from: Key.number(position)) { (key) throws(HoldfastError) in
            body(try format("A key of 'queue/\(queue)'") { () throws(FormatError) in try Key.number(from: key.span) })
        }
    }

    /// Returns the position of the first block that starts at or after `row.nextPosition`; nil if there is none.
    ///
    /// A consistent store has no such block. If there is one, the region's row is older than the queue's blocks.
    package func firstBlockBeyondTail(of row: RegionRow) throws(HoldfastError) -> UInt64? {
        var beyond: UInt64?
        try forEachBlockPosition(of: row.number, from: row.nextPosition) { position in
            beyond = position
            return false
        }
        return beyond
    }
}
