private import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Moves the positions of each queue up by a constant, in every row that refers to them.
///
/// A rollback replaces a store while its consumers keep running, and they name entries by position. After the shift,
/// every position that they have read lies outside its queue, where no command has an effect.
struct PositionShift: Sendable {
    /// The distance for each queue, by its number; removed queues keep their positions.
    private var offsets: [UInt32: UInt64] = [:]

    /// A shift that changes nothing.
    init() {}

    /// A shift that moves the head of each queue to `gap` positions beyond the queue's end.
    init(of view: borrowing StoreView, gap: UInt64) throws(HoldfastError) {
        for (_, row) in try view.regionRows() { offsets[row.number] = row.nextPosition - row.headPosition + gap }
    }

    func offset(of queue: UInt32) -> UInt64 { offsets[queue] ?? 0 }

    func applied(to row: RegionRow) -> RegionRow {
        var row = row
        row.startPosition += offset(of: row.number)
        row.headPosition += offset(of: row.number)
        row.nextPosition += offset(of: row.number)
        return row
    }

    /// Returns a stored row under its new key, with the checksum for that key; nil if the row stays as it is.
    func applied(toRow key: [UInt8], _ value: Span<UInt8>, in table: Table) throws(HoldfastError)
        -> (key: [UInt8], value: [UInt8])?
    {
        guard !offsets.isEmpty else { return nil }
        return try StoreRewrite.decodeOrAbort(in: table) { () throws(FormatError) in
            guard let newKey = try applied(toKey: key, in: table) else { return nil }
            return (newKey, Row.seal(try Row.open(value, key: key, in: table), key: newKey, in: table))
        }
    }

    private func applied(toKey key: [UInt8], in table: Table) throws(FormatError) -> [UInt8]? {
        switch table {
        case .dead(let queue): return Key.number(try Key.number(from: key.span) + offset(of: queue))
        case .lost:
            let lost = try LostKey(decoding: key.span)
            let offset = offset(of: lost.queue)
            return Key.lost(lost.region, queue: lost.queue, first: lost.first + offset, last: lost.last + offset)
        default: return nil
        }
    }

    /// Shifts the positions in the history of removals, the departure logs and the requeue log.
    func apply(to kept: inout RetainedChanges, queues: [RegionRow]) {
        if !offsets.isEmpty { kept.shiftPositions(of: queues, by: offset(of:)) }
    }
}
