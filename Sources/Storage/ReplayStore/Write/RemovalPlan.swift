internal import HoldfastBytes
internal import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat

/// The planned changes of one removal step, computed before anything is modified so that it can still be rejected.
struct RemovalPlan {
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

    fileprivate mutating func remove(_ entry: QueueEntry, chainAfter: Hash128, keepsValue: Bool) {
        let position = entry.position
        let bytes = UInt64(entry.write.rawBytes)
        var gap = Gap(positions: position...position, rawBytes: bytes, anchor: chainAfter)
        if let last = gaps.last, last.positions.upperBound + 1 == position {
            gap.positions = last.positions.lowerBound...position
            gap.rawBytes = last.rawBytes + bytes
            gaps.removeLast()
        }
        gaps.append(gap)
        rawBytes += bytes
        var kept = entry
        if !keepsValue { (kept.write.key, kept.write.value) = ([], []) }
        entries.append(kept)
    }
}

extension RowReader where Self: ~Copyable {
    /// Plans a step that leaves gaps, and compresses the entries that remain of each affected block at `level`.
    ///
    /// Replicas can compress differently. That is harmless, because neither their digests nor their limits depend on
    /// stored sizes.
    func plan(_ step: RemovalStep, _ row: RegionRow, _ codec: FrameCodec, level: Int) throws(HoldfastError)
        -> RemovalPlan
    {
        let store = storeID
        func piece(of run: [QueueEntry], after chainBefore: Hash128) -> RemovalPlan.Piece {
            let entries = run.map(FrameContent.Entry.init)
            // Compress even a lone entry, because no later merge will.
            let frame = PreparedFrame(entries, codec: codec, level: level, isThorough: run.count == 1)
            var chain = chainBefore
            let header = frame.header(store: store, queue: row.number, at: run[0].position, chain: &chain)
            return RemovalPlan.Piece(header: header, frame: frame.bytes)
        }
        var cut = RemovalPlan()
        var ranges = step.positions[...]
        let parks = step.intent.action == .park
        try forEachBlock(of: row, overlapping: step.positions) { (stored) throws(HoldfastError) in
            let (block, entries) = try format("A selected block of region '\(step.intent.region)'") {
                () throws(FormatError) in
                let block = try stored.verified()
                return (block, try block.entries(codec))
            }
            var chain = Chain(block.header.chainBefore)
            var run = [QueueEntry]()
            var pieces = [RemovalPlan.Piece]()
            var chainBeforeRun = chain.digest
            let removedBefore = cut.entries.count
            for entry in entries {
                chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
                while let range = ranges.first, range.upperBound < entry.position { ranges.removeFirst() }
                let isQueued = entry.position >= row.headPosition
                if isQueued, ranges.first?.contains(entry.position) != true {
                    run.append(entry)
                    continue
                }
                if !run.isEmpty {
                    // A removal splits an append. Otherwise the remainder could join the next append.
                    run[run.count - 1].continues = false
                    pieces.append(piece(of: run, after: chainBeforeRun))
                }
                run = []
                chainBeforeRun = chain.digest
                if isQueued { cut.remove(entry, chainAfter: chain.digest, keepsValue: parks) }
            }
            guard cut.entries.count > removedBefore else { return }
            if !run.isEmpty { pieces.append(piece(of: run, after: chainBeforeRun)) }
            cut.blocks.append((block.header.firstPosition, block.storedBytes, pieces))
            guard parks, cut.rawBytes > RemovalStep.parkedBytesMax else { return }
            throw .invalid(field: "positions", "A request can park at most 64 MiB of entries. Nothing was removed.")
        }
        return cut
    }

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
