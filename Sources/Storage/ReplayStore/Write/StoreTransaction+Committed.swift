private import HoldfastBytes
package import RegionFailover
package import ReplayFormat

// Queues the writes that an application has already committed to its replicated log.
//
// No caller waits for them, so they cannot be refused. They exceed a limit whose policy is `reject`, and a write that
// no queue can hold is recorded instead. The writes of consecutive log entries share frames. Each replica groups the
// entries differently, so no decision may depend on what is still buffered.

extension StoreTransaction {
    /// How many ranges of an origin's sequence numbers an empty queue keeps; it is part of the replicated rules.
    ///
    /// The numbering needs only the last one. The others recognise recent writes that an operator appends again.
    private static var settledRangesMax: Int { 256 }

    /// Queues the writes of the log entry at `index`; call ``flushAllSingleWrites()`` before any other kind of change.
    ///
    /// - Parameters:
    ///   - writes: The writes, of any number and size.
    ///   - regions: The regions that must receive them, each named once.
    ///   - index: The index of the log entry.
    ///   - time: The time from which the age of the writes counts; at least `now`.
    ///   - now: The log's time, by which older entries expire.
    ///   - numbering: The numbering, which has recorded this write; nil if the log has none.
    ///   - forgetsGaps: Whether queues without entries keep only the last ranges of the origin's sequence numbers.
    /// - Throws: `HoldfastError`, if the store has failed.
    package mutating func appendCommitted(
        _ writes: [NewWrite],
        to regions: [RegionID],
        at index: UInt64,
        enqueuedAt time: Timestamp,
        now: Timestamp,
        numbering: Numbering?,
        forgetsGaps: Bool
    ) throws(HoldfastError) {
        let oversized = writes.count(where: CheckedWrites.isTooLarge)
        var queues: [QueueState] = []
        for region in regions {
            guard let queue = core.queue(of: region), !core.superblock.hasWAL else {
                // Nothing is marked here. An unknown region is marked when it is added, and the marks of a write-ahead
                // log describe its databases.
                let reason: UnqueuedWrites.Reason =
                    core.superblock.hasWAL ? .writeAhead : core.queues.isEmpty ? .notConfigured : .unknownRegion
                try record(UnqueuedWrites(region, count: UInt64(writes.count), at: index, reason: reason))
                continue
            }
            queues.append(queue)
            guard oversized > 0 else { continue }
            try record(UnqueuedWrites(region, count: UInt64(oversized), at: index, reason: .tooLarge))
            _ = try markResyncAtEnd(region, now: now)
        }
        guard !queues.isEmpty, oversized < writes.count else { return }
        queues.sort { $0.row.number < $1.row.number }
        let valid = oversized == 0 ? writes : writes.filter { !CheckedWrites.isTooLarge($0) }
        let first = try committedIdentity(for: valid.count, in: queues, at: time, numbering: numbering)
        let last = first.sequence + UInt64(valid.count - 1)
        let numbered = NewWrite.numbered(valid, from: first)
        // Each jump of the sequence numbers adds a range. The queues keep them all while one of them has such writes,
        // because a move between the queues must recognise them as duplicates.
        let isSettled =
            forgetsGaps
            && queues.allSatisfy { $0.row.entries == 0 && $0.row.counters.dead == 0 && $0.singles.count == 0 }
        for queue in queues {
            let seen = try deduplicationState(of: queue, origin: first.origin)
            seen.ranges.insert(incarnation: first.incarnation, first: first.sequence, last: last)
            seen.ranges.trim(rangesMax: isSettled ? Self.settledRangesMax : StoreLimits.seenRangesMax)
            for write in numbered {
                let continues = hasDeliveryRules && write.sequence < last
                try bufferSingleWrite(write, enqueuedAt: time, continues: continues, in: queue)
                queue.tally.accept(1, bytes: write.rawBytes)
            }
        }
        for queue in queues where dropsOldest(queue) && mayExceedLimits(queue, now: now) {
            try flushAllSingleWrites()
            _ = try dropExcess(of: queue.region, now: now)
        }
    }

    /// Whether a queue may be above a limit; the size of buffered writes is overestimated.
    private func mayExceedLimits(_ queue: QueueState, now: Timestamp) -> Bool {
        (try? excess(of: queue, adding: 0, bytes: 0, now: now))?.isNone != true
            || (try? totalExcess([(queue.region, bytes: 1, entries: 1)]))?.isEmpty != true
    }

    // MARK: Writes that could not be queued

    package var unqueued: [UnqueuedWrites] { core.superblock.unqueued }

    private mutating func record(_ writes: UnqueuedWrites) throws(HoldfastError) {
        var records = unqueued
        var record = writes
        if let place = records.firstIndex(where: { $0.region == record.region }) {
            let earlier = records.remove(at: place)
            record.count &+= earlier.count
            record.firstIndex = earlier.firstIndex
        }
        try setUnqueued(records.suffix(UnqueuedWrites.recordsMax - 1) + [record])
    }

    /// Deletes the record of a region's unqueued writes; returns whether there was one.
    @discardableResult
    package mutating func forgetUnqueued(of region: RegionID) throws(HoldfastError) -> Bool {
        guard unqueued.contains(where: { $0.region == region }) else { return false }
        try setUnqueued(unqueued.filter { $0.region != region })
        return true
    }

    private mutating func setUnqueued(_ records: [UnqueuedWrites]) throws(HoldfastError) {
        core.superblock.unqueued = records
        guard !records.isEmpty else { return try delete(UnqueuedWrites.key, in: .superblock) }
        try put(UnqueuedWrites.encode(records), key: UnqueuedWrites.key, in: .superblock)
    }

    // MARK: Progress in the log

    /// See `Superblock.processedIndex`.
    package var processedIndex: UInt64 { core.superblock.processedIndex }

    package mutating func setProcessedIndex(_ index: UInt64) throws(HoldfastError) {
        core.superblock.processedIndex = index
        try put([UInt8](bigEndian: index), key: Key.text(Superblock.Name.processed.rawValue), in: .superblock)
    }
}
