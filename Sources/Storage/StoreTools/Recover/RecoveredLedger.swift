internal import Bytes
internal import RegionFailover
internal import ReplayFormat
private import ReplayStore

/// One queue's rows of the table `lost`, which a recovery adapts to the writes that it has found.
///
/// A store requires that each position from the head on has either an entry or exactly one row that marks a gap, and
/// that a dead letter among those positions lies in the gap of a removal.
struct RecoveredLedger {
    private(set) var rows: [ClosedRange<UInt64>: LostRow] = [:]
    private let now: Timestamp

    /// Takes the salvaged rows, except for older versions of a row whose range has grown since.
    init(_ salvaged: [(place: LostKey, row: LostRow)], now: Timestamp) {
        self.now = now
        var lastRemoved: UInt64 = 0
        var lastDropped: UInt64 = 0
        let widestFirst = salvaged.sorted { ($0.place.first, $1.place.last) < ($1.place.first, $0.place.last) }
        for (place, row) in widestFirst where (place.first...place.last).arePositions {
            if row.isRemoval {
                guard place.first > lastRemoved else { continue }
                lastRemoved = place.last
            } else if row.reason == .dropped || row.reason == .expired {
                guard place.last > lastDropped else { continue }
                lastDropped = place.last
            }
            rows[place.first...place.last] = row
        }
    }

    func positions(where isIncluded: (LostRow) -> Bool) -> PositionSet {
        PositionSet(rows.compactMap { isIncluded($0.value) ? $0.key : nil })
    }

    /// The number of entries that the rows with these reasons account for.
    func entries(_ reasons: LostRow.Reason...) -> UInt64 {
        rows.values.reduce(0) { reasons.contains($1.reason) ? $0 &+ $1.entries : $0 }
    }

    private func newRow(_ reason: LostRow.Reason, entries: UInt64, anchor: Hash128 = .zero) -> LostRow {
        LostRow(reason: reason, at: now, entries: entries, rawBytes: 0, anchor: anchor)
    }

    // MARK: Gaps

    /// Removes the records of damage from `head` on that cover a salvaged write, or another gap.
    mutating func removeLosses(overlapping writes: PositionSet, from head: UInt64) {
        let explained = writes.union(positions { !$0.isLoss })
        rows = rows.filter { range, row in !row.isLoss || range.upperBound < head || !explained.overlaps(range) }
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
            for rest in removed.unnoted(in: range) { addParked(rest, anchor: row.anchor) }
        }
    }

    /// Joins adjacent records of damage from `head` on, because the head passes over them only as one range.
    mutating func mergeLosses(from head: UInt64) {
        let losses = rows.filter { $0.value.isLoss && $0.key.upperBound >= head }
        let merged = PositionSet(Array(losses.keys)).ranges
        for (range, row) in losses {
            let whole = merged[merged.partitionPoint { $0.upperBound >= range.lowerBound }]
            guard whole != range else { continue }
            rows[range] = nil
            rows[whole] = newRow(.missing, entries: row.entries &+ (rows[whole]?.entries ?? 0))
        }
    }

    /// Sets the digest with which the hash chain resumes after each gap, given by the position that follows the gap.
    mutating func setAnchors(_ anchors: [UInt64: Hash128]) {
        for (range, row) in rows where row.isGap {
            if let anchor = anchors[range.upperBound + 1] { rows[range]?.anchor = anchor }
        }
    }

    // MARK: Counts

    /// Counts lost entries whose positions are unknown; returns false if no row can hold them.
    ///
    /// Their row covers the positions that the head has `passed`. If there are none, another record of missing
    /// positions counts them.
    mutating func addUnaccounted(_ entries: UInt64, passed: Range<UInt64>) -> Bool {
        let last = passed.last { rows[passed.lowerBound...$0].map { $0.reason == .missing } ?? true }
        let other = rows.filter { $0.value.reason == .missing }.keys.min { $0.lowerBound < $1.lowerBound }
        guard let range = last.map({ passed.lowerBound...$0 }) ?? other else { return false }
        rows[range] = newRow(.missing, entries: entries &+ (rows[range]?.entries ?? 0))
        return true
    }

    /// Lowers the counts of dropped and lost entries until they add up to at most `entriesMax`.
    mutating func limitEntries(to entriesMax: UInt64) {
        var remaining = entriesMax
        let counted = rows.filter { ![.parked, .moved].contains($0.value.reason) }
        for (range, row) in counted.sorted(by: { $0.key.lowerBound < $1.key.lowerBound }) {
            rows[range]?.entries = min(row.entries, remaining)
            remaining -= min(row.entries, remaining)
        }
    }
}

extension LostRow {
    /// Whether the row records damage, rather than a decision of an operator or of a limit.
    var isLoss: Bool { reason == .damaged || reason == .missing }
}
