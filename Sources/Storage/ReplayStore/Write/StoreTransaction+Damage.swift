private import HoldfastBytes
private import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat

// How the head of a queue skips damaged and missing blocks.

extension StoreTransaction {
    /// Fails the transaction with `needsSnapshot` unless `block` is intact, has the right key and contains the head.
    ///
    /// A replica calls this instead of repairing the damage. A repair is not a command in the replicated log, so making
    /// it would cause the replica to diverge.
    func requireIntactHead(
        _ block: VerifiedBlock?,
        at position: UInt64?,
        of queue: QueueState
    ) throws(HoldfastError) {
        let head = queue.row.headPosition
        if let header = block?.header, header.firstPosition == position, header.firstPosition <= head,
            header.lastPosition >= head
        {
            return
        }
        let error = HoldfastError(
            code: .needsSnapshot,
            message:
                "The queue of region '\(queue.region)' is damaged at position \(head). A replica does not skip damaged "
                + "entries: it has stopped, and needs a snapshot from another member.",
            region: queue.region
        )
        throw abort(with: error)
    }

    /// Advances the head of the queue to `end`, over positions whose blocks are missing.
    ///
    /// The positions are recorded in the table `lost`, unless they are already there, as they are after a recovery.
    mutating func skipMissingBlocks(
        of queue: QueueState,
        before end: UInt64,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        let positions = queue.row.headPosition...(end - 1)
        let prefix = Key.lostPrefix(queue.region, queue: queue.row.number)
        var isNoted = false
        try scan(.lost, from: prefix + Key.number(positions.lowerBound)) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            let (place, lost) = try format("A row of 'lost'") { () throws(FormatError) in try LostRow.read(key, value) }
            isNoted = place.first...place.last == positions && (lost.reason == .damaged || lost.reason == .missing)
            return false
        }
        guard isNoted else { return try quarantine(in: queue, positions: positions, reason: .missing, now: now) }
        queue.row.headPosition = end
        markDirty(queue)
        return []
    }

    /// Moves the head over damaged or missing positions, and adds them to the table `lost`.
    mutating func quarantine(
        in queue: QueueState,
        positions: ClosedRange<UInt64>,
        reason: LostRow.Reason,
        block: [UInt8] = [],
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        let (first, last) = (positions.lowerBound, positions.upperBound)
        let count = min(last - first + 1, queue.row.entries)
        queue.row.headPosition = last + 1
        queue.row.attempts = 0
        queue.row.entries -= count
        queue.row.counters.lost &+= count
        markDirty(queue)
        let rawBytes = try recountBytes(of: queue, without: BlockHeader.claimedRawBytes(block.span))
        // The digest chain must resume after the lost range. Its anchor is the digest before the next block, or the
        // queue's latest digest if no block follows.
        let next = try firstBlocks(of: queue).first
        let following = next.flatMap { next in
            try? VerifiedBlock(next.bytes, store: storeID, queue: queue.row.number, firstPosition: next.position)
        }
        let lost = LostRow(
            reason: reason,
            at: now,
            entries: count,
            rawBytes: rawBytes,
            anchor: following?.header.chainBefore ?? (next == nil ? queue.row.chain : .zero),
            block: block
        )
        let key = Key.lost(queue.region, queue: queue.row.number, first: first, last: last)
        try put(lost.encoded(), key: key, in: .lost)
        queue.tally.lost.append(StoreMetrics.Tally.Lost(first: first, last: last, entries: count, reason: reason))
        FaultPoint.reach(.quarantine)
        return try markResync(queue, hole: positions.upperBound + 1, now: now)
    }

    /// Recomputes a queue's byte counts after damage, because the sizes in a damaged block cannot be trusted.
    ///
    /// If other blocks are damaged too, some of the unaccounted bytes are theirs. The removed block is then charged the
    /// size that its header claims, `claim`, capped at the unaccounted total.
    ///
    /// Returns the number of raw bytes that were removed.
    mutating func recountBytes(of queue: QueueState, without claim: UInt64) throws(HoldfastError) -> UInt64 {
        var (rawBytes, storedBytes): (UInt64, UInt64) = (0, 0)
        var isWhole = true
        let head = queue.row.headPosition
        let codec = core.codec
        try forEachBlock(of: queue.row.number) { (block) throws(HoldfastError) in
            storedBytes += block.storedBytes
            let position = try block.position()
            guard let verified = try? block.verified() else {
                isWhole = false
                return true
            }
            if position >= head {
                rawBytes += UInt64(verified.header.rawBytes)
            } else if let entries = try? verified.entries(codec) {
                rawBytes += entries.reduce(0) { $1.position >= head ? $0 + UInt64($1.write.rawBytes) : $0 }
            }
            return true
        }
        let missing = queue.row.rawBytes - min(queue.row.rawBytes, rawBytes)
        let gone = isWhole ? missing : min(claim, missing)
        queue.row.rawBytes = rawBytes + (isWhole ? 0 : missing - gone)
        queue.row.storedBytes = storedBytes
        markDirty(queue)
        return gone
    }
}
