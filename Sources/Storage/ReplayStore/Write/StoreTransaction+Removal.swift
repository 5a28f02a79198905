internal import Bytes
private import Platform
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
    ///
    /// If the action is `move`, all entries from the head up to the last of these positions are removed.
    package var positions: [ClosedRange<UInt64>]

    package init(_ intent: Removal.Intent, _ positions: [ClosedRange<UInt64>]) {
        (self.intent, self.positions) = (intent, positions)
    }

    fileprivate var isValid: Bool {
        let isAscending = zip(positions, positions.dropFirst()).allSatisfy { $0.upperBound < $1.lowerBound }
        let count = positions.reduce(0) { $0 + min($1.upperBound - $1.lowerBound, Self.positionsMax) + 1 }
        return isAscending && positions.count <= Self.rangesMax
            && (intent.action == .move || count <= Self.positionsMax)
    }
}

/// The planned changes of one removal step, computed before anything is modified so that it can still be rejected.
private struct Cut {
    struct Piece {
        var header: BlockHeader
        var frame: [UInt8]
    }

    struct Gap {
        var positions: ClosedRange<UInt64>
        var rawBytes: UInt64
        /// The queue's running digest after the last removed entry, with which the digest chain resumes.
        var anchor: Hash128
    }

    var blocks: [(position: UInt64, storedBytes: UInt64, pieces: [Piece])] = []
    var gaps: [Gap] = []
    /// The removed entries, whose keys and values are kept only if they become dead letters.
    var entries: [QueueEntry] = []
    var rawBytes: UInt64 = 0

    mutating func remove(_ entry: QueueEntry, chainAfter: Hash128, keepsValue: Bool) {
        let (position, bytes) = (entry.position, UInt64(entry.write.rawBytes))
        var gap = Gap(positions: position...position, rawBytes: bytes, anchor: chainAfter)
        if let last = gaps.last, last.positions.upperBound + 1 == position {
            (gap.positions, gap.rawBytes) = (last.positions.lowerBound...position, last.rawBytes + bytes)
            gaps.removeLast()
        }
        gaps.append(gap)
        rawBytes += bytes
        var kept = entry
        if !keepsValue { (kept.write.key, kept.write.value) = ([], []) }
        entries.append(kept)
    }
}

extension StoreTransaction {
    /// Executes one step of a removal, records it for the history, and returns the number of removed entries.
    package mutating func remove(_ step: RemovalStep, now: Timestamp) throws(HoldfastError) -> UInt64 {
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
        try storeSingles(queue)
        if let last = step.positions.last { try checkQueued(last.upperBound, queue, "Nothing was removed.") }
        let count = intent.action == .move ? try move(step, queue, now: now) : try cut(step, queue, now: now)
        // A move step without positions is recorded too. It marks the start of the move, which can then be resumed.
        guard count > 0 || step.positions.isEmpty && intent.action == .move else { return 0 }
        core.changesKept.add(Removal(intent, at: now, nextEvent: core.nextEvent, entries: count))
        core.keptChanged = true
        change(queue)
        _ = try noteEmpty(queue, now: now)
        FaultPoint.reach(.removal)
        return count
    }

    private mutating func move(_ step: RemovalStep, _ queue: QueueState, now: Timestamp) throws(HoldfastError) -> UInt64
    {
        guard let last = step.positions.last?.upperBound, last >= queue.row.headPosition else { return 0 }
        let before = queue.row.counters.drained
        _ = try moveHead(of: queue, .to(last + 1), as: .undelivered(.moved), now: now)
        let count = queue.row.counters.drained &- before
        queue.tally.drained += count
        return count
    }

    private mutating func cut(_ step: RemovalStep, _ queue: QueueState, now: Timestamp) throws(HoldfastError) -> UInt64
    {
        let cut = try plan(step, queue)
        guard !cut.entries.isEmpty else { return 0 }
        let (parks, count) = (step.intent.action == .park, UInt64(cut.entries.count))
        try replaceBlocks(cut, of: queue)
        for gap in cut.gaps {
            let (first, last) = (gap.positions.lowerBound, gap.positions.upperBound)
            let reason: LostRow.Reason = parks ? .parked : .deleted
            let row = LostRow(
                reason: reason,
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
        if parks {
            try park(cut.entries, of: queue, by: step.intent.cause, now: now)
            queue.tally.parked += count
        } else {
            logDepartures(from: queue) { log in for entry in cut.entries { log.add(entry.write.identity, .deleted) } }
            queue.tally.dropped += count
        }
        queue.row.counters.add(count, parks ? .dead : .undelivered(.deleted))
        queue.row.entries -= min(queue.row.entries, count)
        queue.row.rawBytes -= min(queue.row.rawBytes, cut.rawBytes)
        if core.superblock.incompatibleFeatures & Superblock.removalFeature == 0 {
            core.superblock.incompatibleFeatures |= Superblock.removalFeature
            core.superblockChanged = true
        }
        // If the head entry was removed, advance the head past the gap to the next queued entry.
        if cut.entries[0].position == queue.row.headPosition {
            queue.row.attempts = 0
            if let block = try headBlock(of: queue, now: now).0 { try setOldest(of: queue, block) }
        }
        return count
    }

    private mutating func replaceBlocks(_ cut: Cut, of queue: QueueState) throws(HoldfastError) {
        let table = Table.queue(queue.row.number)
        // Clear the caches of the old blocks. Merging the cached small blocks would restore the removed entries.
        queue.smallBlocks.removeAll()
        (queue.headEntries, queue.waiting) = (nil, WaitingWrites())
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
        let reason = "parked by \(cause.caller)" + (cause.reason.isEmpty ? "" : ": \(cause.reason)")
        for entry in entries {
            let content = FrameContent.Entry(write: entry.write, enqueuedAt: entry.enqueuedAt)
            let row = DeadRow(cause: .attempts, attempts: 0, parkedAt: now, reason: reason, entry: content)
            try putDeadLetter(row, at: entry.position, of: queue)
        }
    }

    // MARK: Planning

    private func plan(_ step: RemovalStep, _ queue: QueueState) throws(HoldfastError) -> Cut {
        var cut = Cut()
        var ranges = step.positions[...]
        let parks = step.intent.action == .park
        try forEachBlock(of: queue.row, overlapping: step.positions) { (stored) throws(HoldfastError) in
            let (block, entries) = try decode(stored, of: queue)
            var (chain, run, pieces) = (Chain(block.header.chainBefore), [QueueEntry](), [Cut.Piece]())
            var chainBeforeRun = chain.digest
            let removedBefore = cut.entries.count
            for entry in entries {
                chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
                while let range = ranges.first, range.upperBound < entry.position { ranges.removeFirst() }
                let isQueued = entry.position >= queue.row.headPosition
                if isQueued, ranges.first?.contains(entry.position) != true {
                    run.append(entry)
                    continue
                }
                if !run.isEmpty { pieces.append(piece(of: run, after: chainBeforeRun, queue)) }
                (run, chainBeforeRun) = ([], chain.digest)
                if isQueued { cut.remove(entry, chainAfter: chain.digest, keepsValue: parks) }
            }
            guard cut.entries.count > removedBefore else { return }
            if !run.isEmpty { pieces.append(piece(of: run, after: chainBeforeRun, queue)) }
            cut.blocks.append((block.header.firstPosition, block.storedBytes, pieces))
            guard parks, cut.rawBytes > RemovalStep.parkedBytesMax else { return }
            throw .invalid(field: "positions", "A request can park at most 64 MiB of entries. Nothing was removed.")
        }
        if core.isReplicated { try checkNoneIsMissing(step, cut, queue) }
        return cut
    }

    private func piece(of run: [QueueEntry], after chainBefore: Hash128, _ queue: QueueState) -> Cut.Piece {
        // Replicas do not compress, since two versions of zstd can give different bytes.
        let level = core.isReplicated ? 0 : core.options.compressionLevel
        let entries = run.map { FrameContent.Entry(write: $0.write, enqueuedAt: $0.enqueuedAt) }
        let frame = PreparedFrame(entries, codec: core.codec, level: level)
        var chain = chainBefore
        let header = frame.header(store: storeID, queue: queue.row.number, at: run[0].position, chain: &chain)
        return Cut.Piece(header: header, frame: frame.bytes)
    }

    private func decode(_ stored: borrowing StoredBlock, of queue: QueueState) throws(HoldfastError)
        -> (VerifiedBlock, [QueueEntry])
    {
        do throws(FormatError) {
            let block = try stored.verified()
            return (block, try block.entries(core.codec))
        } catch {
            if core.isReplicated { try checkNoRepair(nil, at: nil, queue) }
            throw HoldfastError(error, in: "A selected block of region '\(queue.region)'")
        }
    }

    /// Fails with `needsSnapshot` if damage has cost this replica an entry that the other replicas will remove.
    private func checkNoneIsMissing(_ step: RemovalStep, _ cut: Cut, _ queue: QueueState) throws(HoldfastError) {
        let found = Set(cut.entries.map(\.position))
        let missing = step.positions.joined().filter { $0 >= queue.row.headPosition && !found.contains($0) }
        guard !missing.isEmpty else { return }
        let gaps = QueueGaps(
            row: queue.row,
            noted: try notedGaps(of: queue.region, queue: queue.row.number).map(\.range)
        )
        if missing.contains(where: { !gaps.missing(in: $0...$0).isEmpty }) { try checkNoRepair(nil, at: nil, queue) }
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
            if core.isReplicated, error.code == .damaged { try checkNoRepair(nil, at: nil, queue) }
            throw error
        }
        return found
    }
}

extension RowReader where Self: ~Copyable {
    /// Calls `body` once with each block that can hold a queued entry at one of `positions`, in order.
    func forEachBlock(
        of row: RegionRow,
        overlapping positions: [ClosedRange<UInt64>],
        _ body: (borrowing StoredBlock) throws(HoldfastError) -> Void
    ) throws(HoldfastError) {
        // All blocks before this key have been handled.
        var next: UInt64 = 0
        for range in positions where range.upperBound >= row.headPosition {
            let first = max(range.lowerBound, row.headPosition)
            let earliest = max(next, first - min(first, UInt64(FrameContent.entriesMax)))
            try forEachBlock(of: row.number, from: earliest) { (block) throws(HoldfastError) in
                let position = try block.position()
                guard position <= range.upperBound else { return false }
                if (try? block.header())?.lastPosition ?? .max >= first { try body(block) }
                next = position + 1
                return true
            }
        }
    }
}

extension StoreView {
    /// Returns an upper bound in bytes for each large value that a removal step writes, so that disk space can be
    /// reserved before it starts.
    package func puts(of step: RemovalStep) throws(HoldfastError) -> [Int] {
        guard step.isValid, step.intent.action != .move, let row = try regionRow(step.intent.region) else { return [] }
        var puts = Array(repeating: 512, count: step.positions.count)
        try forEachBlock(of: row, overlapping: step.positions) { (block) throws(HoldfastError) in
            guard let header = try? block.header() else { return }
            let positions = header.firstPosition...header.lastPosition
            if step.intent.action == .park {
                puts.append(header.contentLength + header.entries * DeadRow.bytesMax(rawBytes: 0))
            }
            let isGone = step.positions.contains { positions.clamped(to: $0) == positions }
            if !isGone { puts.append(header.contentLength + header.entries * PreparedFrame.blockOverhead(1)) }
        }
        return puts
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
