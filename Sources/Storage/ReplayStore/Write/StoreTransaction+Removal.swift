internal import HoldfastBytes
private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

// An operator can remove entries from anywhere in a queue. Each block that contains a removed entry is split: every
// contiguous range of remaining entries becomes a block and keeps its positions. A row of the table `lost` records
// each gap, together with the value of the queue's running digest after the gap, so the digest chain does not change.

/// The part of an operator's removal of queued entries that one transaction performs.
package struct RemovalStep: Sendable, Hashable {
    /// The maximum number of position ranges in one step, which bounds the number of blocks that it splits.
    package static let rangesMax = 256
    package static let positionsMax: UInt64 = 16_384
    /// The maximum number of raw bytes that a step can turn into dead letters.
    package static let parkedBytesMax = 64 << 20

    package var intent: Removal.Intent
    /// The positions to remove, in ascending order; those without an entry are ignored, so a step can be repeated.
    package var positions: [ClosedRange<UInt64>]
    /// Whether a move removes only these positions, rather than all entries from the head up to the last of them.
    package var isSelective: Bool

    package init(_ intent: Removal.Intent, _ positions: [ClosedRange<UInt64>], isSelective: Bool = false) {
        self.intent = intent
        self.positions = positions
        self.isSelective = isSelective
    }

    var advancesHead: Bool { intent.action == .move && !isSelective }

    var isValid: Bool {
        let isAscending = zip(positions, positions.dropFirst()).allSatisfy { $0.upperBound < $1.lowerBound }
        let count = positions.reduce(0) { $0 + min($1.upperBound - $1.lowerBound, Self.positionsMax) + 1 }
        return isAscending && positions.count <= Self.rangesMax
            && (advancesHead || count <= Self.positionsMax)
    }
}

extension StoreTransaction {
    /// Executes one step of a removal, records it for the history, and returns the number of removed entries.
    ///
    /// `marksSource`: Whether a move marks the region as needing a resync, because it will not get these entries.
    package mutating func remove(_ step: RemovalStep, marksSource: Bool = true, now: Timestamp) throws(HoldfastError)
        -> UInt64
    {
        let intent = step.intent
        try checkQueue(intent.queue, of: intent.region)
        guard !core.superblock.hasWAL else { throw .removesFromWAL }
        guard step.isValid else {
            throw .invalid(
                field: "positions",
                "A request can specify at most \(RemovalStep.positionsMax) positions, in at most "
                    + "\(RemovalStep.rangesMax) ascending ranges. Nothing was removed."
            )
        }
        let queue = try queue(intent.region)
        try flushSingleWrites(of: queue)
        if let last = step.positions.last { try checkQueued(last.upperBound, queue, "Nothing was removed.") }
        let count =
            step.advancesHead
            ? try removeFromHead(step, of: queue, now: now) : try removeLeavingGaps(step, from: queue, now: now)
        // A move announces itself with a step without positions, so that step is recorded too.
        guard count > 0 || step.positions.isEmpty && intent.action == .move else { return 0 }
        core.history.retained.add(Removal(intent, at: now, nextEvent: core.history.nextNumber, entries: count))
        core.running.retainedChangesAreDirty = true
        markDirty(queue)
        // A move also drops the writes that its target has replaced.
        if marksSource, count > 0, intent.action == .move || !intent.target.isEmpty {
            try markResyncAfterMove(queue, before: (step.positions.last?.upperBound ?? 0) + 1, now: now)
        }
        _ = try recordReplayedIfEmpty(queue, now: now)
        FaultPoint.reach(.removal)
        return count
    }

    private mutating func removeFromHead(_ step: RemovalStep, of queue: QueueState, now: Timestamp)
        throws(HoldfastError) -> UInt64
    {
        guard let last = step.positions.last?.upperBound, last >= queue.row.headPosition else { return 0 }
        let before = queue.row.counters.drained
        _ = try advanceHead(of: queue, .to(last + 1), as: .undelivered(.moved), now: now)
        let count = queue.row.counters.drained &- before
        queue.tally.drained += count
        return count
    }

    private mutating func removeLeavingGaps(_ step: RemovalStep, from queue: QueueState, now: Timestamp)
        throws(HoldfastError) -> UInt64
    {
        let cut = try plan(step, queue)
        guard !cut.entries.isEmpty else { return 0 }
        let action = step.intent.action
        let count = UInt64(cut.entries.count)
        try replaceBlocks(cut, of: queue)
        for gap in cut.gaps {
            let (first, last) = (gap.positions.lowerBound, gap.positions.upperBound)
            let row = LostRow(
                reason: action == .park ? .parked : action == .move ? .moved : .deleted,
                at: now,
                entries: last - first + 1,
                rawBytes: gap.rawBytes,
                anchor: gap.anchor
            )
            try put(
                row.encoded(),
                key: Key.lost(queue.region, queue: queue.row.number, first: first, last: last),
                in: .lost
            )
        }
        if action == .park {
            try park(cut.entries, of: queue, by: step.intent.cause, now: now)
            queue.tally.parked += count
            queue.row.counters.add(count, .dead)
        } else {
            let reason: DepartureLog.Reason = action == .move ? .moved : .deleted
            logDepartures(from: queue) { log in
                for entry in cut.entries { log.add(entry.write.identity, reason) }
                for gap in cut.gaps where reason == .moved { log.add(positions: gap.positions, reason) }
            }
            if action == .move { queue.tally.drained += count } else { queue.tally.dropped += count }
            queue.row.counters.add(count, .undelivered(reason))
        }
        queue.row.entries -= min(queue.row.entries, count)
        queue.row.rawBytes -= min(queue.row.rawBytes, cut.rawBytes)
        // If the head entry was removed, advance the head past the gap to the next queued entry.
        if cut.entries[0].position == queue.row.headPosition {
            queue.row.attempts = 0
            if let block = try headBlock(of: queue, now: now).0 { try updateOldestTime(of: queue, from: block) }
            try eraseOutdatedFailure(of: queue)
        }
        return count
    }

    private mutating func replaceBlocks(_ cut: RemovalPlan, of queue: QueueState) throws(HoldfastError) {
        let table = Table.queue(queue.row.number)
        // Clear the caches of the old blocks. Merging the cached small blocks would restore the removed entries.
        queue.smallBlocks.removeAll()
        queue.forgetDecodedBlocks()
        queue.undelivered = UndeliveredWrites()
        for block in cut.blocks {
            for piece in block.pieces {
                try putRaw(
                    piece.header.block(with: piece.frame),
                    key: Key.number(piece.header.firstPosition),
                    in: table
                )
                queue.row.storedBytes &+= UInt64(piece.header.blockSize + 8)
            }
            if block.pieces.first?.header.firstPosition != block.position {
                try delete(Key.number(block.position), in: table)
            }
            queue.row.storedBytes -= min(queue.row.storedBytes, block.storedBytes)
        }
    }

    private mutating func park(_ entries: [QueueEntry], of queue: QueueState, by cause: LeadCause, now: Timestamp)
        throws(HoldfastError)
    {
        let reason = DeadLetter.reason(parkedBy: cause)
        for entry in entries {
            let content = FrameContent.Entry(write: entry.write, enqueuedAt: entry.enqueuedAt)
            let row = DeadRow(cause: .attempts, attempts: 0, parkedAt: now, reason: reason, entry: content)
            try putDeadLetter(row, at: entry.position, of: queue)
        }
    }

    // MARK: Planning

    private func plan(_ step: RemovalStep, _ queue: QueueState) throws(HoldfastError) -> RemovalPlan {
        let cut: RemovalPlan
        do throws(HoldfastError) {
            cut = try plan(step, queue.row, core.codec, level: core.options.compressionLevel)
        } catch {
            if core.isReplicated, error.code == .damaged { try requireIntactHead(nil, at: nil, of: queue) }
            throw error
        }
        if core.isReplicated { try checkNoneIsMissing(step, cut, queue) }
        return cut
    }

    /// Fails with `needsSnapshot` if damage has cost this replica an entry that the other replicas will remove.
    private func checkNoneIsMissing(_ step: RemovalStep, _ cut: RemovalPlan, _ queue: QueueState) throws(HoldfastError)
    {
        let found = Set(cut.entries.map(\.position))
        let missing = step.positions.joined().filter { $0 >= queue.row.headPosition && !found.contains($0) }
        guard !missing.isEmpty else { return }
        let gaps = QueueGaps(
            row: queue.row,
            noted: try recordedGaps(of: queue.region, queue: queue.row.number).map(\.range)
        )
        if missing.contains(where: { !gaps.missing(in: $0...$0).isEmpty }) {
            try requireIntactHead(nil, at: nil, of: queue)
        }
    }

    /// The first range of positions at or after `position` that an operator has removed from the queue; nil if none.
    func nextRemoval(in queue: QueueState, from position: UInt64) throws(HoldfastError) -> ClosedRange<UInt64>? {
        var found: ClosedRange<UInt64>?
        do throws(HoldfastError) {
            try forEachRemoval(of: queue.region, queue: queue.row.number, from: position) { gap in
                found = gap
                return false
            }
        } catch {
            if core.isReplicated, error.code == .damaged { try requireIntactHead(nil, at: nil, of: queue) }
            throw error
        }
        return found
    }
}

extension HoldfastError {
    /// The error for the removal of entries from a write-ahead log.
    package static var removesFromWAL: Self {
        Self(
            code: .illegalTransition,
            message: "The store uses write-ahead replication, in which every region must apply every entry. Nothing "
                + "was removed. Submit a write that corrects the data instead."
        )
    }
}
