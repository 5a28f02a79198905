private import HoldfastBytes
private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

/// Ranges of positions in order, each with the raw bytes of its entries.
struct LostRanges {
    private(set) var ranges: [(positions: ClosedRange<UInt64>, rawBytes: UInt64)] = []

    mutating func add(_ position: UInt64, _ rawBytes: Int) {
        if let last = ranges.last, last.positions.upperBound &+ 1 == position {
            ranges[ranges.count - 1] = (last.positions.lowerBound...position, last.rawBytes + UInt64(rawBytes))
        } else {
            ranges.append((position...position, UInt64(rawBytes)))
        }
    }
}

/// Entries at the head of a queue that become dead letters.
package struct ParkedEntries: Sendable, Hashable {
    package var queue: UInt32
    /// The positions of the entries, from the queue's head on; entries that have already left the queue are ignored.
    package var positions: ClosedRange<UInt64>
    package var cause: DeadRow.Cause
    package var attempts: UInt32
    package var reason: String

    package init(
        queue: UInt32,
        positions: ClosedRange<UInt64>,
        cause: DeadRow.Cause,
        attempts: UInt32,
        reason: String
    ) {
        self.queue = queue
        self.positions = positions
        self.cause = cause
        self.attempts = attempts
        self.reason = reason
    }

    package static let heldBackReason = "an earlier write of the key was parked"

    /// Entries whose keys are held back by earlier dead letters.
    package init(heldBack positions: ClosedRange<UInt64>, queue: UInt32) {
        self.init(queue: queue, positions: positions, cause: .key, attempts: 0, reason: Self.heldBackReason)
    }
}

extension StoreTransaction {
    /// Whether dead letters are identified by their generation, and a retry may exceed the limits; false under an
    /// earlier command version.
    package var hasParkingRules: Bool {
        get { core.hasParkingRules }
        nonmutating set { core.hasParkingRules = newValue }
    }

    /// Parks the entries that a delivered batch has left out, and acknowledges those between them.
    ///
    /// `end`: The batch's last position.
    mutating func parkHeldBack(_ runs: [ClosedRange<UInt64>], before end: UInt64, of queue: QueueState, now: Timestamp)
        throws(HoldfastError) -> [FailoverEvent]
    {
        guard let last = runs.last else { return [] }
        guard last.upperBound < end, zip(runs, runs.dropFirst()).allSatisfy({ $0.upperBound < $1.lowerBound }) else {
            throw .invalid(
                field: "heldBack",
                "The positions must ascend, and be within the batch. Nothing was changed."
            )
        }
        var events: [FailoverEvent] = []
        for run in runs {
            if run.lowerBound > queue.row.headPosition {
                events += try advanceHead(of: queue, .to(run.lowerBound), as: .acknowledged, now: now)
            }
            _ = try park(ParkedEntries(heldBack: run, queue: queue.row.number), of: queue.region, now: now)
        }
        return events
    }

    /// Moves entries from the head of a queue to its dead letters, and returns how many.
    package mutating func park(
        _ entries: ParkedEntries,
        of region: RegionID,
        now: Timestamp
    ) throws(HoldfastError) -> UInt64 {
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        try checkQueue(entries.queue, of: region)
        let before = queue.row.counters.dead
        let positions = entries.positions
        guard positions.upperBound < queue.row.nextPosition else {
            throw HoldfastError(
                code: .positionOutOfRange,
                message: "Nothing has been queued for region '\(region)' at position \(positions.upperBound) yet.",
                region: region
            )
        }
        while true {
            let (block, _) = try headBlock(of: queue, now: now, decoding: true)
            guard let block, positions.contains(queue.row.headPosition) else { break }
            let part = try queuedEntries(of: queue, block).filter { $0.position <= positions.upperBound }
            guard let last = part.last else { break }
            for entry in part {
                let row = DeadRow(
                    cause: entries.cause,
                    attempts: entries.attempts,
                    parkedAt: now,
                    reason: entries.reason,
                    entry: FrameContent.Entry(write: entry.write, enqueuedAt: entry.enqueuedAt)
                )
                try putDeadLetter(row, at: entry.position, of: queue)
            }
            _ = try advanceHead(of: queue, .to(last.position + 1), as: .dead, now: now)
            FaultPoint.reach(.park)
        }
        let parked = queue.row.counters.dead &- before
        guard parked > 0 else { return 0 }
        _ = try recordReplayedIfEmpty(queue, now: now)
        queue.tally.parked += parked
        return parked
    }

    mutating func putDeadLetter(_ row: DeadRow, at position: UInt64, of queue: QueueState) throws(HoldfastError) {
        // The identity index scans only for dead letters after the last one it has indexed. An operator may have parked
        // that one from the middle of the queue, so reset the index if the new dead letter has a lower position.
        if position < queue.undelivered.letters.next { queue.undelivered.letters = IdentityIndex() }
        try put(row.encoded(), key: Key.number(position), in: .dead(queue.row.number))
        // Nothing can have overtaken a queue's only dead letter yet.
        guard queue.row.counters.dead == 0 else { return }
        try changeDeliveries(of: queue) { $0.overtakenThrough = $0.overtakenThrough ?? 0 }
    }

    /// Records that the region may get entries up to `position` that overtake dead letters of their keys.
    package mutating func recordOvertaking(through position: UInt64, of region: RegionID, ifHead head: UInt64)
        throws(HoldfastError)
    {
        let queue = try queue(region)
        try checkQueued(position, queue, "Nothing was changed.")
        if queue.row.headPosition == head { try changeDeliveries(of: queue) { $0.overtakenThrough = position } }
    }

    /// How many dead letters one transaction has retried or discarded, and whether any selected ones remain.
    package struct Processed: Sendable {
        package var count: UInt64
        /// Whether no selected dead letter is left.
        package var isLast: Bool
        /// Where retried dead letters are queued; nil if there are none.
        package var receipt: AppendReceipt?

        package init(count: UInt64, isLast: Bool) {
            self.count = count
            self.isLast = isLast
        }
    }

    /// Discards dead letters before the position `end`, as many as fit into one transaction.
    ///
    /// They count as dropped, and their positions go to the table `lost`.
    package mutating func dropDead(
        _ region: RegionID,
        _ selection: DeadLetterSelection,
        below end: UInt64,
        now: Timestamp
    ) throws(HoldfastError) -> Processed {
        let queue = try queue(region)
        let table = Table.dead(queue.row.number)
        let chosen = try selectDeadLetters(
            selection,
            below: end,
            of: region,
            queue: queue.row.number,
            keepsValues: false
        )
        guard !chosen.rows.isEmpty else { return Processed(count: 0, isLast: true) }
        var ranges = LostRanges()
        for letter in chosen.rows {
            try delete(Key.number(letter.position), in: table)
            ranges.add(letter.position, letter.rawBytes)
        }
        try put(ranges, reason: .discarded, of: queue, now: now)
        releaseRequeues(from: chosen.rows[0].position, of: queue)
        logDepartures(from: queue) { log in
            for letter in chosen.rows { log.add(letter.row.entry.write.identity, .discarded) }
        }
        let dropped = UInt64(chosen.rows.count)
        queue.row.counters.dead -= min(queue.row.counters.dead, dropped)
        queue.row.counters.dropped &+= dropped
        markDirty(queue)
        queue.tally.discarded += dropped
        FaultPoint.reach(.discard)
        return Processed(count: dropped, isLast: chosen.isLast)
    }

    /// Adds the positions of removed dead letters to the table `lost`.
    mutating func put(
        _ lost: LostRanges,
        reason: LostRow.Reason,
        of queue: QueueState,
        now: Timestamp
    ) throws(HoldfastError) {
        for (range, rawBytes) in lost.ranges {
            let (first, last) = (range.lowerBound, range.upperBound)
            var row = LostRow(reason: reason, at: now, entries: last - first + 1, rawBytes: rawBytes, anchor: .zero)
            let key = Key.lost(queue.region, queue: queue.row.number, first: first, last: last)
            // If an operator parked these entries, this row overwrites the record of their gap in the queue. Keep that
            // record's anchor, the digest with which the queue's digest chain resumes after the gap.
            if reason == .discarded, let parked = try self.row(key, in: .lost) {
                row.anchor = (try? LostRow(decoding: parked.span))?.anchor ?? .zero
            }
            try put(row.encoded(), key: key, in: .lost)
        }
    }

    /// Stores how many times the region has rejected the entries at `position`, if that is still the queue's head.
    package mutating func setAttempts(
        _ attempts: UInt32,
        at position: UInt64,
        of region: RegionID,
        queue number: UInt32
    ) throws(HoldfastError) {
        try checkQueue(number, of: region)
        try changeRow(of: region) { if $0.headPosition == position { $0.attempts = attempts } }
    }

    // MARK: Retrying

    /// Queues dead letters before the position `end` again, as many as fit into one transaction.
    ///
    /// This is for a command of a replicated log, whose frames cannot be encoded before the transaction.
    package mutating func retryDead(
        _ region: RegionID,
        _ selection: DeadLetterSelection,
        below end: UInt64,
        checked: OrderCheck? = nil,
        now: Timestamp
    ) throws(HoldfastError) -> Processed {
        let queue = try queue(region)
        let chosen = try selectDeadLetters(selection, below: end, of: region, queue: queue.row.number)
        guard !chosen.rows.isEmpty else { return Processed(count: 0, isLast: true) }
        let retry = DeadLetterRetry(
            chosen,
            queue.row.number,
            core.codec,
            level: core.options.compressionLevel,
            now: now
        )
        // The scan has just found these dead letters. If a search by key does not find one, the tree is out of order.
        guard let processed = try retryDead(region, retry, checked: checked) else {
            throw HoldfastError.keysOutOfOrder(in: .dead(queue.row.number))
        }
        return processed
    }

    /// Requeues the dead letters in `retry`; returns nil, without requeueing any, if one of them no longer exists.
    mutating func retryDead(_ region: RegionID, _ retry: DeadLetterRetry, checked: OrderCheck?) throws(HoldfastError)
        -> Processed?
    {
        let queue = try queue(region)
        guard queue.row.number == retry.queue else { return nil }
        let table = Table.dead(retry.queue)
        for position in retry.positions { guard try row(Key.number(position), in: table) != nil else { return nil } }
        if let checked { try complete(checked, isRetry: true) { retry.frames.flatMap(\.keys) } }
        try flushSingleWrites(of: queue)
        let count = UInt64(retry.positions.count)
        if try !mayExceedLimits(queue, by: count) { try checkRoom(for: retry, in: queue) }
        let accepted = queue.row.counters.accepted
        let first = queue.row.nextPosition
        for frame in retry.frames { try store(frame, skipping: nil, in: queue) }
        for position in retry.positions { try delete(Key.number(position), in: table) }
        let earlier = try provenances(at: retry.positions, of: retry.queue)
        try logRequeues(from: retry.provenances(recorded: earlier), at: first, of: queue)
        releaseRequeues(from: retry.positions[0], of: queue)
        logDepartures(from: queue) { log in
            for position in retry.positions { log.add(positions: position...position, .retried) }
        }
        queue.row.counters.accepted = accepted
        queue.row.counters.retried &+= count
        queue.row.counters.dead -= min(queue.row.counters.dead, count)
        markDirty(queue)
        queue.tally.retried += count
        FaultPoint.reach(.retry)
        var processed = Processed(count: count, isLast: retry.isLast)
        processed.receipt = AppendReceipt(
            region: region,
            positions: first..<first + count,
            duplicates: [],
            dropped: 0,
            durability: core.isReplicated ? .applied : .synced(transaction: number),
            events: []
        )
        return processed
    }

    /// Whether a retry need not fit within the limits.
    ///
    /// Under `parkKey`, all dead letters of a key return together, and the queue may be waiting for them. But an excess
    /// must not make the next append drop entries.
    private func mayExceedLimits(_ queue: QueueState, by count: UInt64) throws(HoldfastError) -> Bool {
        let affected = totalLimits == .unlimited ? [queue] : Array(core.queues.values)
        guard hasParkingRules, queue.row.nextPosition < .max - count, !affected.contains(where: { dropsOldest($0) })
        else { return false }
        return try replaySettings(of: queue.region).exhaustion.holdsBackKeys
    }

    /// Throws `full` if requeueing the dead letters would exceed a limit; queued entries are never dropped for them.
    private func checkRoom(for retry: DeadLetterRetry, in queue: QueueState) throws(HoldfastError) {
        let region = queue.region
        let count = UInt64(retry.positions.count)
        let bytes = core.isReplicated ? retry.rawBytes : retry.bytes
        let own = try excess(of: queue, adding: count, bytes: bytes, now: retry.now)
        let all = try totalExcess([(region, bytes, count)])[region]
        guard let limit = own.limit ?? all?.totalLimit else { return }
        throw .full(
            region,
            limit: limit,
            "The queue of region '\(region)' has no room for \(count) dead letters, and its oldest entries are not "
                + "dropped to make room. Wait until the region has received its queue, or raise the limit on "
                + "\(limit.rawValue)."
        )
    }
}
