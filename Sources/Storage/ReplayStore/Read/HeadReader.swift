private import HoldfastBytes
internal import HoldfastPlatform
package import HoldfastZstd
package import RegionFailover
internal import ReplayFormat

extension StoreView {
    /// Reads entries from the head of a region's queue, up to `entriesMax` and `bytesMax`, but at least one unless the
    /// queue is empty.
    ///
    /// `position`: The first position to read, if that is after the head.
    /// `loaded`: The blocks that are known to be in memory; the read stops at any other block. Nil allows all blocks.
    package func head(
        of region: RegionID,
        from position: UInt64 = 0,
        entriesMax: Int,
        bytesMax: Int,
        _ codec: FrameCodec,
        loaded: PrefetchedBlocks? = nil
    ) throws(HoldfastError) -> ReplayStore.Head {
        guard let row = try regionRow(region) else { throw .unknownRegion(region) }
        var reader = HeadReader(
            row,
            storeID,
            codec,
            from: position,
            entriesMax: entriesMax,
            bytesMax: bytesMax,
            blocksStay: keepsValues
        )
        if row.hasGaps { reader.removed = removals(of: region, row, from: position, entries: entriesMax) }
        let memtableStart = firstInMemtable(row.number)
        var isLoaded = true
        let firstBlock = position > row.headPosition ? try block(containing: position, of: row.number) : 0
        try forEachBlock(of: row.number, from: firstBlock) { (block) throws(HoldfastError) in
            isLoaded = loaded?.isInMemory(block, memtableStart: memtableStart) ?? true
            return isLoaded && reader.visit(block)
        }
        return reader.finish(isLoaded: isLoaded)
    }

    /// Returns the deliberately removed ranges that a read of `entries` entries from `position` must skip, as a map
    /// from each range's first position to the position after it.
    ///
    /// If a row of the table `lost` is damaged, its range is not returned. The read then stops at that gap, and the
    /// writer reports the damage.
    private func removals(of region: RegionID, _ row: RegionRow, from position: UInt64, entries: Int) -> [UInt64:
        UInt64]
    {
        var (gaps, next, left) = ([UInt64: UInt64](), max(position, row.headPosition), UInt64(entries))
        try? forEachRemoval(of: region, queue: row.number, from: next) { gap in
            guard gap.lowerBound >= next, gap.lowerBound - next <= left else { return false }
            left -= gap.lowerBound - next
            next = gap.upperBound + 1
            gaps[gap.lowerBound] = next
            return true
        }
        return gaps
    }

    /// The first position of the block that holds `position`; `position` itself if no block can hold it.
    private func block(containing position: UInt64, of queue: UInt32) throws(HoldfastError) -> UInt64 {
        // A batch usually ends with a block, which saves scanning the keys of up to 256 earlier ones.
        var next: UInt64?
        try forEachBlockPosition(of: queue, from: position) { first in
            next = first
            return false
        }
        if next == position { return position }
        var found = position
        try forEachBlockPosition(of: queue, from: position - min(position, UInt64(FrameContent.entriesMax))) { first in
            if first <= position { found = first }
            return first < position
        }
        return found
    }
}

/// Reads entries from the head of a queue, block by block.
///
/// A long read collects blocks in batches and decodes each batch in parallel.
private struct HeadReader {
    /// A block that has been read but not decoded yet, so that it can be decoded in parallel with others.
    private struct Waiting: Sendable {
        var key: [UInt8]
        var bytes: SharedBytes
    }

    private struct Decoded: Sendable {
        var header: BlockHeader
        var entries: FrameEntries
    }

    private let store: StoreID
    private let codec: FrameCodec
    private let entriesMax: Int
    private let bytesMax: Int
    /// The position after the queue's last entry.
    private let end: UInt64
    private var head: ReplayStore.Head
    /// The position after the last entry that was read.
    private var next: UInt64
    /// Whether the read has reached `entriesMax` or `bytesMax`.
    private var isFull = false
    /// Whether block bytes stay valid until the end of the read, so that their decoding can be deferred and batched.
    private let blocksStay: Bool
    /// The uncompressed size in bytes, according to their headers, of the blocks whose decoding was deferred.
    private var bytes = 0
    private var deferred: [Waiting] = []
    /// The estimated cost of decoding the blocks in `deferred`: their uncompressed size in bytes, discounted for blocks
    /// that need no decompression.
    private var waitingWork = 0
    /// The deliberately removed ranges that the read may skip, as a map from each range's first position to the
    /// position after it.
    var removed: [UInt64: UInt64] = [:]

    init(
        _ row: RegionRow,
        _ store: StoreID,
        _ codec: FrameCodec,
        from position: UInt64,
        entriesMax: Int,
        bytesMax: Int,
        blocksStay: Bool
    ) {
        (self.store, self.codec) = (store, codec)
        (self.entriesMax, self.bytesMax, self.blocksStay) = (entriesMax, bytesMax, blocksStay)
        head = ReplayStore.Head(queue: row.number, gone: row.gone)
        (next, end) = (max(position, row.headPosition), row.nextPosition)
    }

    /// The maximum number of blocks that are decoded together, which bounds the work wasted on blocks after a damaged
    /// one.
    private static let togetherMax = 256
    /// The minimum value of `waitingWork` at which parallel decoding is worth the cost of waking other threads.
    private static let parallelWorkMin = 128 << 10
    /// How many times faster an uncompressed block is decoded than a compressed one.
    private static let plainBytesFactor = 8

    /// Decodes the next block of the queue, or defers it for parallel decoding; returns false if the read needs no more
    /// blocks.
    mutating func visit(_ block: borrowing StoredBlock) -> Bool {
        isFull = head.entries.count >= entriesMax
        if isFull { return false }
        // Decode the first block at once, because a short read needs no other. Also decode at once if the block's bytes
        // will not stay valid.
        guard blocksStay, !head.entries.isEmpty else {
            return add(Self.decode(key: block.key, bytes: block.bytes, store: store, queue: head.queue, codec: codec))
        }
        let rawBytes = Int(BlockHeader.claimedRawBytes(block.bytes))
        bytes += rawBytes
        if deferred.count == Self.togetherMax || bytes > bytesMax || hasEnough(before: block.key) {
            guard decodeDeferred() else { return false }
        }
        deferred.append(Waiting(key: block.key, bytes: SharedBytes(unretained: block.bytes)))
        // Only a compressed block is smaller than its writes. An uncompressed one is cheaper to decode, so it adds less
        // to the estimate.
        waitingWork += block.bytes.count < rawBytes ? rawBytes : rawBytes / Self.plainBytesFactor
        return true
    }

    /// Whether the blocks in `deferred`, which end before the block with `key`, hold enough entries to reach
    /// `entriesMax`.
    private func hasEnough(before key: [UInt8]) -> Bool {
        guard let position = try? Key.number(from: key.span), position > next else { return false }
        return position - next >= UInt64(entriesMax - head.entries.count)
    }

    /// Decodes the remaining deferred blocks, and returns the entries that were read.
    ///
    /// `isLoaded`: Whether every block that the read needed was in memory. If not, the caller repeats the read, so the
    /// deferred blocks are not decoded.
    consuming func finish(isLoaded: Bool) -> ReplayStore.Head {
        head.isLoaded = isLoaded
        guard isLoaded else { return head }
        _ = decodeDeferred()
        // Unless a limit stopped the read, it must have reached the end position in the region's row. Otherwise blocks
        // are missing.
        skipRemoved()
        if !isFull, next != end { head.isDamaged = true }
        return head
    }

    private mutating func skipRemoved() {
        while !removed.isEmpty, let after = removed.removeValue(forKey: next) { next = after }
    }

    /// Decodes the deferred blocks and adds their entries to the result; returns false if the read needs no more
    /// blocks.
    private mutating func decodeDeferred() -> Bool {
        guard !deferred.isEmpty else { return true }
        let (blocks, store, queue, codec) = (deferred, store, head.queue, codec)
        let decode = { @Sendable (index: Int) in
            blocks[index].bytes.withSpan {
                Self.decode(key: blocks[index].key, bytes: $0, store: store, queue: queue, codec: codec)
            }
        }
        let isLong = waitingWork >= Self.parallelWorkMin
        let decoded = isLong ? Parallel.map(blocks.count, decode) : blocks.indices.map(decode)
        deferred.removeAll(keepingCapacity: true)
        waitingWork = 0
        for block in decoded {
            isFull = head.entries.count >= entriesMax
            guard !isFull, add(block) else { return false }
        }
        return true
    }

    /// Adds the entries of a decoded block to the result, where nil stands for a damaged block; returns false if the
    /// read must stop.
    private mutating func add(_ block: Decoded?) -> Bool {
        skipRemoved()
        guard let block, block.header.firstPosition <= next, block.header.lastPosition < end else {
            head.isDamaged = true
            return false
        }
        let isWhole = head.entries.append(
            block.entries,
            of: block.header,
            from: next,
            entriesMax: entriesMax,
            bytesMax: bytesMax
        )
        next = max(next, head.entries.lastPosition + 1)
        isFull = !isWhole
        return isWhole
    }

    private static func decode(
        key: [UInt8],
        bytes: Span<UInt8>,
        store: StoreID,
        queue: UInt32,
        codec: FrameCodec
    ) -> Decoded? {
        let block = StoredBlock(key: key, bytes: bytes, store: store, queue: queue)
        guard let header = try? block.header(), let content = try? header.content(of: bytes, codec),
            let entries = try? FrameEntries(reading: content, of: header)
        else { return nil }
        return Decoded(header: header, entries: entries)
    }
}

/// The read-ahead window of a queue: the blocks that the last read prefetched into the page cache.
///
/// Handing a short read to another thread and back takes about as long as the read itself, but a page fault on a slow
/// disk would block a thread of the cooperative pool. A task therefore reads on its own thread only if all the blocks
/// it needs are in memory, because they were either prefetched or are still in the memtable.
package struct PrefetchedBlocks: Sendable {
    /// The position of the first entry of the last block that was prefetched.
    private let last: UInt64
    /// The monotonic time after which the kernel may have evicted the blocks from the page cache.
    private let expiry: UInt64
    /// A sum of the touched bytes, which keeps the compiler from optimising the reads away.
    private let sum: UInt8

    /// The size of the read-ahead window, in bytes.
    private static let bytesMax = 1 << 20
    /// How long recently used pages are assumed to stay in the page cache.
    private static let validNanoseconds: UInt64 = 1_000_000_000

    /// Prefetches the blocks of a queue after `position`.
    ///
    /// `isFirst`: Whether this is the first read of the region's queue. If so, nothing is prefetched, because no
    /// further read may follow.
    init(_ view: borrowing StoreView, _ queue: UInt32, behind position: UInt64, isFirst: Bool) {
        expiry = System.monotonicNanoseconds + Self.validNanoseconds
        guard !isFirst else {
            (last, sum) = (position, 0)
            return
        }
        let memtableStart = view.firstInMemtable(queue)
        var (last, bytes, sum) = (position, 0, UInt8(0))
        // Ignore damage: the read that needs the block reports it.
        try? view.forEachBlock(of: queue, from: position + 1) { (block) throws(HoldfastError) in
            // Stop before this block if the window is full or the block is in the memtable. The scan has then loaded
            // the B-tree leaf that refers to the block, but not the block's overflow pages.
            guard bytes < Self.bytesMax, let first = try? block.position(), first < memtableStart else { return false }
            for index in stride(from: 0, to: block.bytes.count, by: System.pageSize) { sum &+= block.bytes[index] }
            if !block.bytes.isEmpty { sum &+= block.bytes[block.bytes.count - 1] }
            bytes += block.bytes.count
            last = first
            return true
        }
        (self.last, self.sum) = (last, sum)
    }

    func isValid(at nanoseconds: UInt64) -> Bool { nanoseconds < expiry }

    /// Whether a block can be read without disk I/O, because it was prefetched or is in the memtable.
    ///
    /// `memtableStart`: The first position whose block is not in the data file yet.
    func isInMemory(_ block: borrowing StoredBlock, memtableStart: UInt64) -> Bool {
        guard let first = try? block.position() else { return false }
        return first <= last || first >= memtableStart
    }
}

extension StoreView {
    /// The position of the queue's first block that is only in the memtable; `UInt64.max` if there is none.
    func firstInMemtable(_ queue: UInt32) -> UInt64 {
        let first = memtable[.queue(queue)]?.appended.first
        return first.flatMap { try? Key.number(from: $0.key.span) } ?? .max
    }
}
