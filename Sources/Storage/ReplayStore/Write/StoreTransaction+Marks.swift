package import RegionFailover
package import ReplayFormat

// The mark `needsResync`, which says that replay alone cannot bring a region up to date.

extension StoreTransaction {
    /// Marks a region, and returns the event `resyncNeeded` unless it was marked already.
    ///
    /// `hole`: The position after the writes that the queue lacks; nil if it is the region that has lost them.
    mutating func markResync(_ queue: QueueState, hole: UInt64? = nil, now: Timestamp) throws(HoldfastError)
        -> [FailoverEvent]
    {
        if let hole { try recordHole(before: hole, in: queue) }
        try clearMoveAsResyncCause(of: queue)
        guard !queue.row.needsResync else { return [] }
        queue.row.needsResync = true
        markDirty(queue)
        return try record(.resyncNeeded, of: queue.region, now: now)
    }

    /// Marks a region whose missing writes may be newer than all of its queued entries.
    package mutating func markResyncAtEnd(_ region: RegionID, now: Timestamp) throws(HoldfastError) -> [FailoverEvent] {
        let queue = try queue(region)
        return try markResync(queue, hole: queue.row.nextPosition + UInt64(queue.singles.count), now: now)
    }

    /// Marks a region because a move has taken its entries before `position`, unless it is marked already.
    mutating func markResyncAfterMove(_ queue: QueueState, before position: UInt64, now: Timestamp)
        throws(HoldfastError)
    {
        try recordHole(before: position, in: queue)
        guard !queue.row.needsResync else { return }
        _ = try markResync(queue, now: now)
        core.history.retained.markedByMove.insert(queue.row.number)
        core.running.retainedChangesAreDirty = true
    }

    private mutating func recordHole(before position: UInt64, in queue: QueueState) throws(HoldfastError) {
        guard queue.row.hasWrites(before: position) else { return }
        try changeDeliveries(of: queue) { $0.addHole(before: position) }
    }

    /// Records that a move is no longer the only cause of a queue's mark.
    mutating func clearMoveAsResyncCause(of queue: QueueState) throws(HoldfastError) {
        guard core.history.retained.markedByMove.remove(queue.row.number) != nil else { return }
        // The end of the transaction writes the row again, unless it would be empty.
        try delete(RetainedChanges.markedByMoveKey, in: .superblock)
        core.running.retainedChangesAreDirty = true
    }

    /// Throws `replayPending` while a marked region's queue has entries that would overwrite a copy of the data.
    package mutating func checkHoleIsPassed(in region: RegionID) throws(HoldfastError) {
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        let row = queue.row
        guard row.needsResync, row.entries > 0, let hole = try deliveries(of: queue).hole, row.headPosition < hole
        else { return }
        var error = HoldfastError(
            code: .replayPending,
            message:
                "Region '\(region)' stays marked, because its queued entries before position \(hole) can be older than "
                + "the writes that it lacks, and would overwrite a copy. If your copy is queued behind them, use "
                + "--force. Otherwise resume the replay if it is paused, and begin again. "
                + ResyncAdvice.steps(region: region.rawValue),
            region: region
        )
        error.count = min(row.entries, hole - row.headPosition)
        throw error
    }

    /// Clears the mark of a region that was brought up to date by other means than replay.
    package mutating func clearResync(_ region: RegionID, isForced: Bool = false) throws(HoldfastError) {
        try changeRow(of: region) { $0.needsResync = false }
        try clearMoveAsResyncCause(of: try queue(region))
        try changeDeliveries(of: try queue(region)) { $0.recordResync(isForced: isForced) }
        try forgetUnqueued(of: region)
    }

    /// Records an outbox that requests a lease for a region, and marks the region if that is not the one it had before.
    ///
    /// - Returns: The events of the mark; nil if the outbox is accepted.
    package mutating func record(_ outbox: OutboxIdentity, of region: RegionID, now: Timestamp) throws(HoldfastError)
        -> [FailoverEvent]?
    {
        let queue = try queue(region)
        try changeDeliveries(of: queue) { $0.outboxes.add(outbox) }
        guard try deliveries(of: queue).outboxes.accepts(outbox) == false else { return nil }
        return try markResync(queue, now: now)
    }
}

extension RegionRow {
    /// Whether the queue may have an entry or a dead letter before `position`.
    package func hasWrites(before position: UInt64) -> Bool { headPosition < position || counters.dead > 0 }
}
