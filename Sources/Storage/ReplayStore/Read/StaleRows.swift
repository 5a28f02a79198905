internal import RegionFailover
internal import ReplayFormat

// If the disk loses a page write, the page keeps the content of an earlier commit, and all of its checksums are valid.
// Only a comparison between tables reveals this: the regions' and the controller's rows are written in the same
// transaction as the queues and the event history, so they must agree.

extension StoreView {
    /// Throws if a region's row or the controller's event counter is older than the queue or history that it describes,
    /// or if it counts dead letters or events that are missing.
    ///
    /// With such a stale row, the next change could remove or overwrite newer blocks, or use an epoch twice.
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

    /// Returns the last position in the blocks that start at or after `row.nextPosition`; nil if there are none, as in
    /// a consistent store.
    ///
    /// Blocks that fail verification are ignored.
    private func verifiedEnd(beyond row: RegionRow) throws(HoldfastError) -> UInt64? {
        var beyond: UInt64?
        try forEachBlock(of: row.number, from: row.nextPosition) { (block) throws(HoldfastError) in
            // Trust the position in the verified header, not the scan's order: a flipped bit can make a key too large,
            // and in a damaged tree a scan can begin anywhere.
            if let header = try? block.header(), header.firstPosition >= row.nextPosition {
                beyond = header.lastPosition
            }
            return true
        }
        return beyond
    }
}
