package import RegionFailover
package import ReplayFormat

/// The sizes and the limits of a replica's queues, for checking an append without a transaction or a disk read.
package struct QueueCapacity: Sendable {
    /// An amount of writes, in the units of a replica's limits.
    package struct Usage: Sendable {
        package var entries: UInt64 = 0
        package var bytes: UInt64 = 0

        package init(_ writes: [NewWrite] = []) {
            entries = UInt64(writes.count)
            bytes = UInt64(writes.reduce(0) { $0 + $1.rawBytes })
        }
    }

    private let rows: [RegionID: RegionRow]
    private let total: TotalLimits
    private let clock: StoreClock?
    private let hasWAL: Bool

    package init(_ transaction: borrowing StoreTransaction) {
        rows = transaction.core.queues.mapValues(\.row)
        total = transaction.core.totalLimits
        clock = transaction.core.superblock.clock
        hasWAL = transaction.core.superblock.hasWAL
    }

    /// Throws if an append of `writes` would be refused once the `pending` writes have been queued.
    package func check(
        _ writes: [NewWrite],
        to regions: [RegionID],
        after pending: [RegionID: Usage],
        now: Timestamp
    ) throws(HoldfastError) {
        guard !hasWAL else { throw .bypassesWAL }
        try AppendCall.checkRegions(regions)
        _ = try CheckedWrites(new: writes, to: regions)
        for region in regions where rows[region] == nil { throw .unknownRegion(region) }
        let hasLimits = total != .unlimited || regions.contains { rows[$0]?.limits != .unlimited }
        guard hasLimits, !writes.isEmpty else { return }

        let added = Usage(writes)
        var after = rows
        for (region, usage) in pending { after[region]?.add(usage) }
        for region in regions { after[region]?.add(added) }
        for region in regions { try check(added, in: region, after, now: now) }
    }

    /// Checks one queue, given all rows as they would be `after` the append.
    private func check(_ added: Usage, in region: RegionID, _ after: [RegionID: RegionRow], now: Timestamp)
        throws(HoldfastError)
    {
        guard let row = rows[region] else { return }
        let rejects = row.limits.overflow != .dropOldest
        let excess = StoreTransaction.Excess(of: region, in: after, total: total, bytes: \.rawBytes)
        if let most = excess.entriesAtMost, rejects || added.entries > most {
            let limit: CapacityLimit = most == row.limits.entriesMax ? .entries : .totalEntries
            throw Self.full(region, limit, most: most, added: added.entries, unit: "entries")
        }
        if let most = excess.storedAtMost, rejects || added.bytes > most {
            let limit: CapacityLimit = most == row.limits.bytesMax ? .bytes : .totalBytes
            throw Self.full(region, limit, most: most, added: added.bytes, unit: "bytes")
        }
        if rejects, StoreTransaction.expiryCutoff(row, clock, now: now) != nil {
            throw StoreTransaction.ageLimitError(region, row)
        }
    }

    private static func full(_ region: RegionID, _ limit: CapacityLimit, most: UInt64, added: UInt64, unit: String)
        -> HoldfastError
    {
        let isTotal = limit == .totalEntries || limit == .totalBytes
        let neverFits = added > most && !isTotal
        let advice = neverFits ? "Split the call, or raise the limit." : StoreTransaction.makeRoom
        return .full(
            region,
            limit: limit,
            "The queue of region '\(region)' may hold \(most) \(unit)\(isTotal ? " of the total limit" : ""), and has "
                + "no room for \(added) more. \(ErrorText.nothingQueued). \(advice)",
            neverFits: neverFits
        )
    }
}

extension RegionRow {
    fileprivate mutating func add(_ usage: QueueCapacity.Usage) {
        entries &+= usage.entries
        rawBytes &+= usage.bytes
    }
}
