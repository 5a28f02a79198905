internal import RegionFailover
internal import ReplayFormat

// After a lost write, a page still has the content of an earlier commit, and all of its checksums are valid. Only a
// comparison with other tables reveals this, because rows, queues and events are written in the same transaction.

extension StoreView {
    /// Throws if rows are older than the store's queues or its history, or if they count other rows that are missing.
    ///
    /// With such a row, the next change could remove or overwrite newer blocks, or use an epoch twice.
    ///
    /// - Throws: `damaged`.
    package func verifyRowsAreNewest() throws(HoldfastError) {
        for (region, row) in try regionRows() {
            try verifyDeadLetters(region, row)
            guard let beyond = try verifiedEnd(beyond: row) else { continue }
            throw HoldfastError(
                code: .damaged,
                message:
                    "Region '\(region)': its row says that the next position is \(row.nextPosition), but its queue has "
                    + "entries up to \(beyond). The last write of a page never reached the disk. Nothing was changed. "
                    + "Keep a copy of the directory. 'holdfast recover STORE --to NEW' keeps those entries.",
                region: region
            )
        }
        let next = try historyState().next
        var beyond: UInt64?
        try scan(.history, from: Key.number(next)) { (key, value) throws(HoldfastError) in
            beyond = (try? EventRow.read(key, value))?.0
            return beyond == nil
        }
        if let beyond {
            throw HoldfastError(
                code: .damaged,
                message:
                    "The controller's rows say that the next event is \(next), but the history has the event "
                    + "\(beyond). The last write of a page never reached the disk, so the epoch may be too old. "
                    + "Nothing was changed. Keep a copy of the directory, and run 'holdfast recover STORE --to NEW'."
            )
        }
        try verifyHistory()
    }

    /// The last position in blocks that begin at or after the next position in their queue's row; nil if there are
    /// none.
    ///
    /// Only verified blocks count.
    private func verifiedEnd(beyond row: RegionRow) throws(HoldfastError) -> UInt64? {
        var beyond: UInt64?
        try forEachBlock(of: row.number, from: row.nextPosition) { (block) throws(HoldfastError) in
            // Check the position in the header: a flipped bit can make a key too large, and a damaged tree can begin a
            // scan anywhere.
            if let header = try? block.header(), header.firstPosition >= row.nextPosition {
                beyond = header.lastPosition
            }
            return true
        }
        return beyond
    }
}
