private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

// The regions of the store, and the state of their queues.

extension StoreTransaction {
    /// The regions of the store, in byte order.
    package var regions: [RegionID] { core.queues.keys.sorted() }

    /// The stored size of all queues.
    package var queueBytes: UInt64 { core.queues.values.reduce(0) { $0 &+ $1.row.storedBytes } }

    /// A region's queue, to be changed in place; call ``markDirty(_:)`` after each change.
    package func queue(_ region: RegionID) throws(HoldfastError) -> QueueState {
        guard let queue = core.queue(of: region) else { throw .unknownRegion(region) }
        return queue
    }

    /// Notes that the transaction uses a queue.
    func touch(_ queue: QueueState) {
        guard !queue.isTouched else { return }
        queue.isTouched = true
        core.touch(queue)
    }

    /// Notes that a queue has changed: its row is written once, when the transaction ends.
    package mutating func markDirty(_ queue: QueueState) {
        core.running.changeCount += 1
        queue.isDirty = true
        touch(queue)
    }

    /// Throws `staleToken` unless the region's current queue has this number.
    ///
    /// The number differs if the caller's queue has been removed and the region was added again.
    package func checkQueue(_ number: UInt32, of region: RegionID) throws(HoldfastError) {
        guard try queue(region).row.number == number else {
            throw HoldfastError(
                code: .staleToken,
                message: "Queue \(number) of region '\(region)' was removed, and another one was added since. Nothing "
                    + "changed: read the queue again.",
                region: region
            )
        }
    }

    /// Returns each queue's size, age and flags at `now`, as input for the failover state machine.
    package mutating func summaries(now: Timestamp) throws(HoldfastError) -> [RegionID: QueueSummary] {
        try flushAllSingleWrites()
        let hasWAL = core.superblock.hasWAL
        let outvoted = hasWAL ? try comparisonReport().outvoted : []
        return core.queues.mapValues { queue in
            let row = queue.row
            let summary = QueueSummary(
                entries: row.entries,
                bytes: row.rawBytes,
                oldestMilliseconds: row.entries > 0 ? max(0, now.milliseconds(since: row.oldestEnqueuedAt)) : 0,
                dead: row.counters.dead,
                needsResync: row.needsResync,
                isPaused: row.isPaused
            )
            return summary.inDeployment(withWAL: hasWAL, isOutvoted: outvoted.contains(queue.region))
        }
    }

    /// Adds a queue for a region that has none.
    ///
    /// Throws if the regions' reserved shares of the total limit would add up to more than 100 %.
    package mutating func addRegion(_ region: RegionID, limits: QueueLimits, startPosition: UInt64 = 1)
        throws(HoldfastError)
    {
        precondition(core.queues[region] == nil, "region '\(region)' has a queue already")
        try QueueLimits.checkShares(core.queues.mapValues(\.row.limits).merging([region: limits]) { $1 })
        let number = core.superblock.nextQueue
        guard number < .max else { throw HoldfastError(code: .full, message: "Every queue number has been used.") }
        core.superblock.nextQueue = number + 1
        var row = RegionRow(number: number, startPosition: startPosition)
        row.limits = limits
        core.running.superblockChanged = true
        let queue = QueueState(region, row)
        core.queues[region] = queue
        markDirty(queue)
        createTable(.queue(number))
        createTable(.seen(number))
        FaultPoint.reach(.regionAdd)
    }

    /// Removes a region's queue; the positions of its entries and dead letters go to the table `lost`.
    package mutating func removeRegion(_ region: RegionID, now: Timestamp) throws(HoldfastError) {
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        let row = queue.row
        if row.entries > 0 {
            let lost = LostRow(
                reason: .removed,
                at: now,
                entries: row.entries,
                rawBytes: row.rawBytes,
                anchor: row.chain
            )
            let key = Key.lost(region, queue: row.number, first: row.headPosition, last: row.nextPosition - 1)
            try put(lost.encoded(), key: key, in: .lost)
        }
        // Damaged dead letters are removed too.
        var dead = LostRanges()
        let table = Table.dead(row.number)
        try scan(table) { (key, value) throws(HoldfastError) in
            let letter = try? DeadRow.read(key, value, in: table)
            guard let position = letter?.position ?? (try? Key.number(from: key.span)) else { return true }
            dead.add(position, letter?.row.entry.write.rawBytes ?? 0)
            return true
        }
        try put(dead, reason: .removed, of: queue, now: now)
        for table in [Table.queue(row.number), .seen(row.number), .dead(row.number)] {
            try clearTable(table)
        }
        try delete(Key.region(region), in: .regions)
        try delete(Key.replaySettings(region), in: .controller)
        try delete(Key.deliveries(region), in: .controller)
        try delete(DepartureLog.key(queue: row.number), in: .superblock)
        core.history.retained.departures[row.number] = nil
        try removeRequeues(of: row.number)
        try clearMoveAsResyncCause(of: queue)
        markDirty(queue)
        core.queues[region] = nil
        queue.isRemoved = true
        FaultPoint.reach(.regionRemove)
    }
}
