private import HoldfastBytes
private import HoldfastPlatform
package import RegionFailover
import ReplayFormat

// How entries leave a queue without an acknowledgement: drained or dropped.

extension StoreTransaction {
    /// Removes at most `max` entries from the head, and returns them.
    ///
    /// `bytesMax`: The maximum number of raw bytes, unless the first entry alone has more.
    package mutating func drain(
        _ region: RegionID,
        max: Int,
        bytesMax: Int = .max,
        now: Timestamp
    ) throws(HoldfastError) -> DrainReceipt {
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        let before = queue.row
        var entries: [QueueEntry] = []
        var events: [FailoverEvent] = []
        var bytes = 0
        while entries.count < max {
            do throws(HoldfastError) {
                let (block, damage) = try headBlock(of: queue, now: now, decoding: true)
                events += damage
                guard let block else { break }
                var part: [QueueEntry] = []
                for entry in try queuedEntries(of: queue, block).prefix(max - entries.count) {
                    let isFirst = entries.isEmpty && part.isEmpty
                    guard isFirst || entry.write.rawBytes <= bytesMax - bytes else { break }
                    bytes = Swift.min(bytes + entry.write.rawBytes, bytesMax)
                    part.append(entry)
                }
                guard let last = part.last else { break }
                events += try advanceHead(of: queue, .to(last.position + 1), as: .undelivered(.drained), now: now)
                entries += part
            } catch {
                // If a damaged block cannot be removed, succeed with the entries that were drained before it, if any.
                guard !entries.isEmpty, clearFailureIfRecoverable(error) else { throw error }
                break
            }
        }
        events += try recordDrained(UInt64(entries.count), from: queue, before: before, now: now)
        return DrainReceipt(entries: entries, remaining: queue.row.entries, events: events)
    }

    /// Removes all entries up to `position`, which the caller has stored elsewhere.
    package mutating func drain(
        _ region: RegionID,
        through position: UInt64,
        now: Timestamp
    ) throws(HoldfastError) -> AcknowledgeReceipt {
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        let before = queue.row
        try checkQueued(position, queue, "Nothing was removed.")
        var events: [FailoverEvent] = []
        if position >= before.headPosition {
            events = try advanceHead(of: queue, .to(position + 1), as: .undelivered(.drained), now: now)
        }
        let drained = queue.row.counters.drained &- before.counters.drained
        events += try recordDrained(drained, from: queue, before: before, now: now)
        return AcknowledgeReceipt(
            region: region,
            acknowledged: drained,
            goneBefore: 0,
            remaining: queue.row.entries,
            events: events
        )
    }

    private mutating func recordDrained(
        _ count: UInt64,
        from queue: QueueState,
        before: RegionRow,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        guard count > 0 else { return [] }
        try recordDelivery(through: queue.row.headPosition - 1, from: queue, before: before, now: now)
        let events = try record(.replayed(entries: count), of: queue.region, now: now)
        if queue.row.entries == 0 { queue.row.acknowledgedSinceEmpty = 0 }
        markDirty(queue)
        queue.tally.drained += count
        FaultPoint.reach(.drain)
        return events
    }

    // MARK: Dropping

    /// Drops entries from the head to make room.
    ///
    /// Their positions go to the table `lost`.
    ///
    /// `marksResync`: Whether the region needs a resync afterwards.
    mutating func dropHead(
        of queue: QueueState,
        _ move: HeadMove,
        _ reason: LostRow.Reason,
        marksResync: Bool = true,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        let before = queue.row
        var events = try advanceHead(
            of: queue,
            move,
            as: .undelivered(reason == .expired ? .expired : .dropped),
            now: now
        )
        let dropped = queue.row.counters.dropped &- before.counters.dropped
        guard dropped > 0 else { return events }
        let lost = LostRow(
            reason: reason,
            at: now,
            entries: dropped,
            rawBytes: before.rawBytes &- queue.row.rawBytes,
            anchor: .zero
        )
        try recordDropped(before.headPosition...(queue.row.headPosition - 1), lost, of: queue)
        queue.tally.dropped += dropped
        FaultPoint.reach(reason == .expired ? .expire : .drop)
        if marksResync { events += try markResync(queue, hole: queue.row.headPosition, now: now) }
        return events
    }

    /// Adds a dropped range to the table `lost`.
    ///
    /// A range that directly follows an earlier one with the same reason is merged into its row, so a queue that stays
    /// full does not add a row for every write.
    private mutating func recordDropped(
        _ positions: ClosedRange<UInt64>,
        _ row: LostRow,
        of queue: QueueState
    ) throws(HoldfastError) {
        var row = row
        var first = positions.lowerBound
        var neighbour: (key: [UInt8], first: UInt64, row: LostRow)?
        let prefix = Key.lostPrefix(queue.region, queue: queue.row.number)
        let end = prefix + Key.number(first)
        try scan(.lost, from: prefix) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix), key.precedes(end) else { return false }
            // Skip an unreadable row instead of merging the new range into it.
            guard let (place, found) = try? LostRow.read(key, value) else { return true }
            if place.last &+ 1 == first, found.reason == row.reason { neighbour = (key, place.first, found) }
            return true
        }
        if let neighbour {
            try delete(neighbour.key, in: .lost)
            first = neighbour.first
            row.entries &+= neighbour.row.entries
            row.rawBytes &+= neighbour.row.rawBytes
        }
        let key = Key.lost(queue.region, queue: queue.row.number, first: first, last: positions.upperBound)
        try put(row.encoded(), key: key, in: .lost)
    }
}
