internal import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
private import ReplayStore

/// One queue's rows of the table `lost`, which a recovery adapts to the writes that it has found.
///
/// A store requires that each position from the head on has either an entry or exactly one row that marks a gap, and
/// that a dead letter among those positions lies in the gap of a removal.
struct RecoveredLedger {
    private(set) var rows: LostRows
    private let now: Timestamp

    /// Takes the salvaged rows, except for older versions of a row whose range has grown since.
    init(_ salvaged: LostRows, now: Timestamp) {
        self.now = now
        rows = salvaged
        var lastRemoved: UInt64 = 0
        var lastDropped: UInt64 = 0
        var widestFirst = salvaged.map(\.range)
        widestFirst.sort { ($0.lowerBound, $1.upperBound) < ($1.lowerBound, $0.upperBound) }
        for range in widestFirst {
            guard range.arePositions, let row = rows[range] else {
                rows[range] = nil
                continue
            }
            if row.isRemoval {
                if range.lowerBound > lastRemoved { lastRemoved = range.upperBound } else { rows[range] = nil }
            } else if row.reason == .dropped || row.reason == .expired {
                if range.upperBound > lastDropped { lastDropped = range.upperBound } else { rows[range] = nil }
            }
        }
    }

    func positions(where isIncluded: (LostRow) -> Bool) -> PositionSet {
        var positions = PositionSet()
        for (range, row) in rows where isIncluded(row) { positions.append(range) }
        return positions
    }

    /// The number of entries that the rows with these reasons account for.
    func entries(_ reasons: LostRow.Reason...) -> UInt64 {
        rows.reduce(0) { reasons.contains($1.row.reason) ? $0 &+ $1.row.entries : $0 }
    }

    private func newRow(_ reason: LostRow.Reason, entries: UInt64, anchor: Hash128 = .zero) -> LostRow {
        LostRow(reason: reason, at: now, entries: entries, rawBytes: 0, anchor: anchor)
    }

    // MARK: Gaps

    /// Removes the records of damage from `head` on that cover a salvaged write, or another gap.
    mutating func removeLosses(overlapping writes: PositionSet, from head: UInt64) {
        let explained = writes.union(positions { !$0.isLoss })
        for (range, row) in rows where row.isLoss && range.upperBound >= head && explained.overlaps(range) {
            rows[range] = nil
        }
    }

    /// Records the gap of entries that became dead letters.
    ///
    /// `anchor` must not be zero, because a row of discarded dead letters marks a gap only if it has an anchor.
    mutating func addParked(_ range: ClosedRange<UInt64>, anchor: Hash128) {
        var row = rows[range] ?? newRow(.parked, entries: range.length)
        row.anchor = anchor
        rows[range] = row
    }

    /// Records positions as missing, of which at most `entriesMax` held an entry that is now lost.
    mutating func addMissing(_ positions: PositionSet, entriesMax: UInt64) {
        var remaining = entriesMax
        for range in positions.ranges {
            let entries = min(range.length, remaining)
            remaining -= entries
            rows[range] = newRow(.missing, entries: entries)
        }
    }

    /// Takes positions out of the rows of parked entries.
    mutating func removeParked(_ positions: PositionSet) {
        let removed = QueueGaps(row: nil, noted: positions.ranges)
        for (range, row) in rows where row.reason == .parked && positions.overlaps(range) {
            rows[range] = nil
            for rest in removed.unrecorded(in: range) { addParked(rest, anchor: row.anchor) }
        }
    }

    /// Joins adjacent records of damage from `head` on, because the head passes over them only as one range.
    mutating func mergeLosses(from head: UInt64) {
        let losses = rows.filter { $0.row.isLoss && $0.range.upperBound >= head }
        let merged = PositionSet(losses.map(\.range)).ranges
        for (range, row) in losses {
            let whole = merged[merged.partitionPoint { $0.upperBound >= range.lowerBound }]
            guard whole != range else { continue }
            rows[range] = nil
            rows[whole] = newRow(.missing, entries: row.entries &+ (rows[whole]?.entries ?? 0))
        }
    }

    /// Sets the digest with which the hash chain resumes after each gap from `head` on.
    ///
    /// `anchors` has the positions that follow the gaps, in ascending order.
    mutating func setAnchors(_ anchors: [(position: UInt64, chain: Hash128)], from head: UInt64) {
        for (range, row) in rows where row.isGap && range.upperBound >= head {
            let next = anchors[anchors.partitionPoint { $0.position > range.upperBound }...].first
            if let next, next.position == range.upperBound + 1 { rows[range]?.anchor = next.chain }
        }
    }

    // MARK: Counts

    /// Counts lost entries whose positions are unknown; returns false if no row can hold them.
    ///
    /// Their row covers the positions that the head has `passed`. If there are none, another record of missing
    /// positions counts them.
    mutating func addUnaccounted(_ entries: UInt64, passed: Range<UInt64>) -> Bool {
        let last = passed.last { rows[passed.lowerBound...$0].map { $0.reason == .missing } ?? true }
        let other = rows.first { $0.row.reason == .missing }?.range
        guard let range = last.map({ passed.lowerBound...$0 }) ?? other else { return false }
        rows[range] = newRow(.missing, entries: entries &+ (rows[range]?.entries ?? 0))
        return true
    }

    /// Lowers the counts of dropped and lost entries until they add up to at most `entriesMax`.
    mutating func limitEntries(to entriesMax: UInt64) {
        var remaining = entriesMax
        for (range, row) in rows where row.reason != .parked && row.reason != .moved {
            rows[range]?.entries = min(row.entries, remaining)
            remaining -= min(row.entries, remaining)
        }
    }
}

extension LostRow {
    /// Whether the row records damage, rather than a decision of an operator or of a limit.
    var isLoss: Bool { reason == .damaged || reason == .missing }
}
