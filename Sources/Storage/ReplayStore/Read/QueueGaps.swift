package import Bytes
package import RegionFailover
package import ReplayFormat

/// The missing positions of a queue, and whether they are damage.
///
/// A missing position at or after the head is damage, unless the table `lost` explains it by a recovery or a removal.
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
    package func areNoted(_ range: ClosedRange<UInt64>) -> Bool { unnoted(in: range).isEmpty }

    /// The positions of a missing `range` that are damage: at or after the head, and not in the table `lost`.
    package func missing(in range: ClosedRange<UInt64>) -> [ClosedRange<UInt64>] {
        guard let row, range.upperBound >= row.headPosition else { return [] }
        return unnoted(in: max(range.lowerBound, row.headPosition)...range.upperBound)
    }

    /// The positions of a missing `range` that have left the queue at its head.
    package func left(in range: ClosedRange<UInt64>) -> [ClosedRange<UInt64>] {
        guard let row else { return [range] }
        guard range.lowerBound < row.headPosition else { return [] }
        return unnoted(in: range.lowerBound...min(range.upperBound, row.headPosition - 1))
    }

    /// The parts of `range` that are in no gap.
    package func unnoted(in range: ClosedRange<UInt64>) -> [ClosedRange<UInt64>] {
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
        return QueueGaps(row: row, noted: try notedGaps(of: region, queue: number).map(\.range))
    }

}

extension RowReader where Self: ~Copyable {
    /// The gaps of a queue that the table `lost` lists, each with the chain's digest after it.
    ///
    /// Damaged rows of the table are ignored.
    package func notedGaps(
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

    /// Calls `body` with each gap that an operator has cut into a queue, from `position` on, until it returns false.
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

    /// The position of the first block that begins at or after the next position in a queue's row; nil if there is
    /// none.
    ///
    /// If there is such a block, the row is older than its queue.
    package func blockBeyond(_ row: RegionRow) throws(HoldfastError) -> UInt64? {
        var beyond: UInt64?
        try forEachBlockPosition(of: row.number, from: row.nextPosition) { position in
            beyond = position
            return false
        }
        return beyond
    }
}
