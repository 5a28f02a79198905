private import HoldfastBytes
private import HoldfastLMDB
private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

/// How far to move the head of a queue.
enum HeadMove: Sendable {
    /// Advance the head to this position, which becomes the first queued one.
    case to(UInt64)
    /// Remove entries until at most this many remain; damaged entries that are skipped count as removed.
    case entriesAtMost(UInt64)
    /// Remove whole blocks until the queue has at most this many stored bytes.
    case storedAtMost(UInt64)
    /// Remove entries until the queue has at most this many uncompressed bytes.
    case rawAtMost(UInt64)
    /// Remove the entries that were appended before this time.
    case enqueuedBefore(Timestamp)
}

/// The reason why entries leave a queue, which determines the region counter that they are added to.
enum Departure: Sendable {
    case acknowledged, dead
    case undelivered(DepartureLog.Reason)
}

/// Identifies the delivered batch that an acknowledgement confirms.
package struct SentBatch: Sendable, Hashable {
    package var queue: UInt32
    package var entries: UInt32
    /// The number of entries that had left the queue undelivered by the time when the batch was read.
    package var goneBefore: UInt64
    /// Nil unless a replay has sent the batch.
    package var report: DeliveryReport?
    /// The positions that the batch has left out because their keys are held back, in ascending order.
    ///
    /// The acknowledgement makes dead letters of them, which leaves no gaps in the queue.
    package var heldBack: [ClosedRange<UInt64>] = []
    /// Whether a replay has delivered the entries as they arrived, so that they count towards no `replayed` event.
    ///
    /// Such a replay empties its queue all the time, and the events would push all others out of the history.
    package var isRoutine = false

    package init(queue: UInt32, entries: UInt32, goneBefore: UInt64) {
        self.queue = queue
        self.entries = entries
        self.goneBefore = goneBefore
    }
}

extension StoreTransaction {
    /// Throws `positionOutOfRange` unless an entry was queued at `position`; `result` ends the message.
    func checkQueued(_ position: UInt64, _ queue: QueueState, _ result: String) throws(HoldfastError) {
        let last = queue.row.nextPosition - 1
        guard position > last else { return }
        var error = HoldfastError(
            code: .positionOutOfRange,
            message:
                "Nothing has been queued for region '\(queue.region)' at position \(position) yet: the last position "
                + "is \(last). \(result)",
            region: queue.region
        )
        error.count = last
        throw error
    }

    /// Removes all entries up to `position`, which the region has received.
    ///
    /// `reportsReplay`: Whether they count towards the `replayed` event that is recorded when the queue is empty.
    package mutating func acknowledge(
        _ region: RegionID,
        through position: UInt64,
        of batch: SentBatch? = nil,
        reportsReplay: Bool = true,
        now: Timestamp
    ) throws(HoldfastError) -> AcknowledgeReceipt {
        if let batch { try checkQueue(batch.queue, of: region) }
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        let before = queue.row
        try checkQueued(position, queue, "Nothing was acknowledged.")
        var events = try parkHeldBack(batch?.heldBack ?? [], before: position, of: queue, now: now)
        if position >= queue.row.headPosition {
            events += try advanceHead(of: queue, .to(position + 1), as: .acknowledged, now: now)
        }
        let acknowledged = queue.row.counters.acknowledged &- before.counters.acknowledged
        if acknowledged > 0 || batch?.report != nil {
            try recordDelivery(through: position, from: queue, before: before, batch?.report, now: now)
        }
        if acknowledged > 0 {
            if reportsReplay, batch?.isRoutine != true { queue.row.acknowledgedSinceEmpty &+= acknowledged }
            markDirty(queue)
            events += try recordReplayedIfEmpty(queue, now: now)
            queue.tally.acknowledged += acknowledged
            FaultPoint.reach(.acknowledge)
        }
        return AcknowledgeReceipt(
            region: region,
            acknowledged: acknowledged,
            goneBefore: batch.map { min(UInt64($0.entries), before.gone &- $0.goneBefore) } ?? 0,
            remaining: queue.row.entries,
            events: events
        )
    }

    /// Records a `replayed` event if the queue is empty and entries were acknowledged since it was last empty.
    mutating func recordReplayedIfEmpty(_ queue: QueueState, now: Timestamp) throws(HoldfastError) -> [FailoverEvent] {
        guard queue.row.entries == 0, queue.row.acknowledgedSinceEmpty > 0 else { return [] }
        let kind = FailoverEvent.Kind.replayed(entries: queue.row.acknowledgedSinceEmpty)
        queue.row.acknowledgedSinceEmpty = 0
        markDirty(queue)
        return try record(kind, of: queue.region, now: now)
    }

    mutating func record(
        _ kind: FailoverEvent.Kind,
        of region: RegionID,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        let event = FailoverEvent(kind: kind, at: now, region: region)
        try record([event])
        return [event]
    }

    /// Removes entries from the head of a queue as `move` specifies, and adds them to the counter for `departure`.
    ///
    /// A block is deleted when its last entry has left. Until then, only the head position advances within it.
    mutating func advanceHead(
        of queue: QueueState,
        _ move: HeadMove,
        as departure: Departure,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        let events = try moveHead(of: queue, move, as: departure, now: now)
        try eraseOutdatedFailure(of: queue)
        return events
    }

    private mutating func moveHead(of queue: QueueState, _ move: HeadMove, as departure: Departure, now: Timestamp)
        throws(HoldfastError) -> [FailoverEvent]
    {
        if case .to(let position) = move, position == queue.row.nextPosition {
            try emptyQueue(queue, as: departure)
            return []
        }
        var events: [FailoverEvent] = []
        while true {
            let found: (block: VerifiedBlock?, events: [FailoverEvent])
            do throws(HoldfastError) {
                found = try headBlock(of: queue, now: now)
            } catch {
                // All requested entries have been removed, so succeed. The next reader gets the error for the damaged
                // block.
                guard case .to(let position) = move, queue.row.headPosition >= position,
                    clearFailureIfRecoverable(error)
                else {
                    throw error
                }
                return events
            }
            events += found.events
            guard let block = found.block else { return events }
            let available = block.header.lastPosition - queue.row.headPosition + 1
            let count = min(available, try removalCount(in: queue, block: block, for: move))
            guard count > 0 else {
                // No more entries leave, so record the head entry's enqueue time as the oldest in the queue.
                try updateOldestTime(of: queue, from: block)
                return events
            }
            try removeFirstEntries(count, of: block, from: queue, as: departure)
            // Stop if the block still has queued entries, because the head has then reached its target.
            if count < available { return events }
        }
    }

    /// The number of entries that `move` requires to be removed from the head, which may be more than `block` has.
    private func removalCount(
        in queue: QueueState,
        block: VerifiedBlock,
        for move: HeadMove
    ) throws(HoldfastError) -> UInt64 {
        let row = queue.row
        let start = Int(row.headPosition - block.header.firstPosition)
        switch move {
        case .to(let position): return position > row.headPosition ? position - row.headPosition : 0
        case .entriesAtMost(let most): return row.entries > most ? row.entries - most : 0
        case .storedAtMost(let bytes): return row.storedBytes > bytes ? .max : 0
        case .rawAtMost(let bytes):
            var left = row.rawBytes
            var count = UInt64(0)
            guard left > bytes else { return 0 }
            for size in try headEntries(of: queue, block).rawBytes[start...] where left > bytes {
                left -= min(left, UInt64(size))
                count += 1
            }
            return count
        case .enqueuedBefore(let time):
            // Times need not increase, so an entry that has left says nothing about the later ones in its block.
            guard start > 0 || block.header.firstEnqueuedAt < time else { return 0 }
            return UInt64(try headEntries(of: queue, block).enqueuedAt[start...].prefix { $0 < time }.count)
        }
    }

    /// Removes the first `count` queued entries, which must all be in `block`, and deletes it if none remain.
    private mutating func removeFirstEntries(
        _ count: UInt64,
        of block: VerifiedBlock,
        from queue: QueueState,
        as departure: Departure
    ) throws(HoldfastError) {
        let start = Int(queue.row.headPosition - block.header.firstPosition)
        let end = start + Int(count)
        let isWhole = end == block.header.entries
        var gone = UInt64(block.header.rawBytes)
        var oldest = queue.row.oldestEnqueuedAt
        if start > 0 || !isWhole {
            let entries = try headEntries(of: queue, block)
            gone = UInt64(entries.rawBytes[start..<end].reduce(0, +))
            if !isWhole { oldest = entries.enqueuedAt[end] }
        }
        // Delete the block before updating the queue's row. The deletion can be refused because of damage without
        // aborting the transaction, and the row must then be unchanged.
        if isWhole {
            try deleteBlock(block.header.firstPosition, of: queue.row.number)
            queue.row.storedBytes -= min(queue.row.storedBytes, block.storedBytes)
        }
        logDepartures(
            at: queue.row.headPosition...(queue.row.headPosition + count - 1),
            of: block,
            from: queue,
            as: departure
        )
        queue.row.oldestEnqueuedAt = oldest
        queue.row.rawBytes -= min(queue.row.rawBytes, gone)
        queue.row.headPosition += count
        queue.row.attempts = 0
        queue.row.entries -= min(queue.row.entries, count)
        queue.row.counters.add(count, departure)
        markDirty(queue)
    }

    mutating func updateOldestTime(of queue: QueueState, from block: VerifiedBlock) throws(HoldfastError) {
        var oldest = block.header.firstEnqueuedAt
        if queue.row.headPosition > block.header.firstPosition {
            let index = Int(queue.row.headPosition - block.header.firstPosition)
            oldest = try headEntries(of: queue, block).enqueuedAt[index]
        }
        guard oldest != queue.row.oldestEnqueuedAt else { return }
        queue.row.oldestEnqueuedAt = oldest
        markDirty(queue)
    }

    /// Removes all entries of a queue by clearing its table.
    ///
    /// For an acknowledgement, the time is proportional to the number of pages, because no entry is decoded.
    private mutating func emptyQueue(_ queue: QueueState, as departure: Departure) throws(HoldfastError) {
        try logAllDepartures(from: queue, as: departure)
        try clearTable(.queue(queue.row.number))
        FaultPoint.reach(.queueEmpty)
        queue.row.counters.add(queue.row.entries, departure)
        queue.row.headPosition = queue.row.nextPosition
        queue.row.attempts = 0
        queue.row.entries = 0
        queue.row.rawBytes = 0
        queue.row.storedBytes = 0
        markDirty(queue)
    }

    /// The sizes and times of the entries of the head's block, which is decoded only once.
    private func headEntries(of queue: QueueState, _ block: VerifiedBlock) throws(HoldfastError) -> HeadEntries {
        let position = block.header.firstPosition
        if let known = queue.headEntries, known.firstPosition == position { return known }
        let columns = try format("Region '\(queue.region)', block at position \(position)") { () throws(FormatError) in
            try block.columns(core.codec)
        }
        let entries = HeadEntries(firstPosition: position, columns)
        queue.headEntries = entries
        return entries
    }

    /// Decodes the queue's first block, and returns those of its entries that are still queued.
    func queuedEntries(of queue: QueueState, _ block: VerifiedBlock) throws(HoldfastError) -> [QueueEntry] {
        try format("Region '\(queue.region)', block at position \(block.header.firstPosition)") {
            () throws(FormatError) in
            try block.entries(core.codec).filter { $0.position >= queue.row.headPosition }
        }
    }
}

// MARK: - The first block

extension StoreTransaction {
    /// The unverified bytes of a stored block, with the position decoded from its LMDB key.
    struct Found {
        var position: UInt64
        var bytes: [UInt8]
    }

    /// The first block of a queue, verified; nil when the queue is empty.
    ///
    /// On return, the queue's head position lies within this block.
    ///
    /// Damaged and missing blocks are quarantined, so that they do not block the region's replay. Their positions go to
    /// the table `lost`, and the region needs a resync.
    ///
    /// `decoding`: Whether a block also counts as damaged if its checksum is right but its frame cannot be decoded.
    mutating func headBlock(
        of queue: QueueState,
        now: Timestamp,
        decoding: Bool = false
    ) throws(HoldfastError) -> (VerifiedBlock?, [FailoverEvent]) {
        var events: [FailoverEvent] = []
        while queue.row.headPosition < queue.row.nextPosition {
            let row = queue.row
            let removed = row.hasGaps ? try nextRemoval(in: queue, from: row.headPosition) : nil
            if let removed, removed.lowerBound == row.headPosition {
                queue.row.headPosition = min(removed.upperBound + 1, row.nextPosition)
                markDirty(queue)
                continue
            }
            // A damaged range ends at the next gap left by an operator's removal, which is already recorded as lost.
            let limit = removed?.lowerBound ?? row.nextPosition
            let (first, second) = try firstBlocks(of: queue)
            let block = first.flatMap { first in
                try? VerifiedBlock(first.bytes, store: storeID, queue: row.number, firstPosition: nil)
            }
            let isDecodable = !decoding || block.flatMap { try? $0.frameEntries(core.codec) } != nil
            let isWhole = block.map { $0.header.lastPosition < row.nextPosition && isDecodable } ?? false
            if core.isReplicated { try requireIntactHead(isWhole ? block : nil, at: first?.position, of: queue) }
            guard let first else {
                events += try skipMissingBlocks(of: queue, before: limit, now: now)
                continue
            }
            if let block, isWhole {
                // The block is intact, so trust the position in its header over its LMDB key, which has no checksum. If
                // they differ, remove the wrong key, and store the block again if it has queued entries.
                let position = block.header.firstPosition
                guard position == first.position else {
                    try deleteBlockWithDamagedKey(first.position, of: row.number)
                    if block.header.lastPosition >= row.headPosition {
                        try putRaw(first.bytes, key: Key.number(position), in: .queue(row.number))
                    }
                    continue
                }
                guard position <= row.headPosition else {
                    events += try skipMissingBlocks(of: queue, before: min(position, limit), now: now)
                    continue
                }
                if block.header.lastPosition >= row.headPosition {
                    if !events.isEmpty { try updateOldestTime(of: queue, from: block) }
                    return (block, events)
                }
                // All entries of this block have left, and the blocks after it are missing.
                try deleteBlock(position, of: row.number)
                _ = try recountBytes(of: queue, without: 0)
                continue
            }
            // The header of a damaged block cannot be trusted, so infer its range from its neighbours and the queue's
            // end.
            let begin = first.position < row.nextPosition ? max(first.position, row.headPosition) : row.headPosition
            let end = second.map { $0 > begin ? min($0, limit) : limit } ?? limit
            if begin > row.headPosition {
                events += try quarantine(
                    in: queue,
                    positions: row.headPosition...(min(begin, limit) - 1),
                    reason: .missing,
                    now: now
                )
                continue
            }
            try deleteBlockWithDamagedKey(first.position, of: row.number)
            events += try quarantine(
                in: queue,
                positions: begin...max(begin, end - 1),
                reason: .damaged,
                block: first.bytes,
                now: now
            )
        }
        return (nil, events)
    }

    /// The first block of a queue as it is stored, and the position of the second one.
    func firstBlocks(of queue: QueueState) throws(HoldfastError) -> (first: Found?, second: UInt64?) {
        var first: Found?
        var second: UInt64?
        try forEachBlock(of: queue.row.number) { (block) throws(HoldfastError) in
            let position = try block.position()
            guard first != nil else {
                first = Found(position: position, bytes: block.bytes.array)
                return true
            }
            second = position
            return false
        }
        return (first, second)
    }
}

extension RegionRow.Counters {
    mutating func add(_ count: UInt64, _ departure: Departure) {
        switch departure {
        case .acknowledged: acknowledged &+= count
        case .undelivered(.drained), .undelivered(.moved): drained &+= count
        case .undelivered: dropped &+= count
        case .dead: dead &+= count
        }
    }
}

extension RegionRow {
    /// The number of entries that left the queue undelivered because they were dropped or damaged.
    package var gone: UInt64 { counters.dropped &+ counters.lost }

    /// Whether some positions between the head and the end of the queue have no entry, after a removal or a recovery.
    package var hasGaps: Bool { entries != nextPosition &- headPosition }
}
