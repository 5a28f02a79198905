package import RegionFailover
package import ReplayFormat

extension StoreView {
    /// Whether the queue has too little room to keep delivered entries for a few more milliseconds.
    ///
    /// That is so if it uses over half of a limit. A drop would mark a region that lacks nothing, so under `dropOldest`
    /// it is also so if one transaction, or one second, could use up the rest.
    package func isNearLimit(_ row: RegionRow, of region: RegionID, now: () -> Timestamp) throws(HoldfastError) -> Bool
    {
        let total = try totalLimits()
        guard row.limits != .unlimited || total != .unlimited else { return false }
        let isReplica = superblock.mode != .local
        func bytes(_ row: RegionRow) -> UInt64 { isReplica ? row.rawBytes : row.storedBytes }
        func isNear(_ used: UInt64, _ limits: UInt64?..., margin: Int) -> Bool {
            guard let limit = limits.compactMap(\.self).min() else { return false }
            return used > limit / 2 || row.limits.overflow == .dropOldest && limit - used < margin
        }
        let rows = total == .unlimited ? [:] : Dictionary(try regionRows()) { first, _ in first }
        func allowance(_ limit: UInt64?, _ use: (RegionRow) -> UInt64) -> UInt64? {
            guard let limit else { return nil }
            return TotalShares(of: limit, rows.mapValues(\.limits)).allowance(of: region, usage: rows.mapValues(use))
        }
        let (entriesMax, bytesMax) = (allowance(total.entriesMax, \.entries), allowance(total.bytesMax, bytes))
        let age = row.entries == 0 ? 0 : UInt64(clamping: now().milliseconds(since: row.oldestEnqueuedAt))
        return isNear(row.entries, row.limits.entriesMax, entriesMax, margin: StoreLimits.transactionEntriesMax)
            || isNear(bytes(row), row.limits.bytesMax, bytesMax, margin: StoreLimits.transactionBytesMax)
            || isNear(age, row.limits.ageMaxMilliseconds, margin: 1000)
    }
}
