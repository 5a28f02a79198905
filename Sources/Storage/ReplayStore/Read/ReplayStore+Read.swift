private import Bytes
internal import Dispatch
private import Glibc
internal import LMDB
internal import Platform
package import RegionFailover
internal import ReplayFormat
package import Zstd

extension ReplayStore {
    /// Runs `body` on a snapshot of the last commit, on a reader thread.
    package func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try checkProcess()
        let result = await withCheckedContinuation {
            (waiting: CheckedContinuation<Result<Value, HoldfastError>, Never>) in
            readers.async { waiting.resume(returning: self.readNow(body)) }
        }
        return try result.get()
    }

    /// Returns the sizes of the data file's live and free pages; the live size approximates the size of a copy.
    package func pageBytes() async throws(HoldfastError) -> (live: UInt64, free: UInt64) {
        let free = try await read { (view) throws(HoldfastError) in try view.space().freeBytes }
        guard let environment = opened.withLock({ $0?.environment }) else { throw GroupCommit.closed }
        let used = UInt64(try engine { () throws(LMDBError) in try environment.usedBytes() })
        return (used - min(used, free), free)
    }

    /// Runs `body` on a snapshot of the last commit, on the calling thread.
    func readHere<Value>(
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        try checkProcess()
        // The queue runs it on this thread, and `close` waits for it.
        return try readers.sync { readNow(body) }.get()
    }

    private func readNow<Value>(
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) -> Result<Value, HoldfastError> {
        do throws(HoldfastError) {
            guard let opened = opened.withLock({ $0 }) else { throw GroupCommit.closed }
            return .success(try body(try StoreView.open(try rows(opened.environment), isNew: false)))
        } catch {
            return .failure(error.at(path))
        }
    }

    /// Returns a snapshot of the last commit: an LMDB read transaction and the memtable that belongs to it.
    private func rows(_ environment: Environment) throws(HoldfastError) -> RowSource {
        while true {
            let lmdb = try Self.beginRead(environment)
            let number = lmdb.number
            let (databases, known) = catalog.withLock { ($0.databases, $0.memtable(above: number)) }
            // The catalog has no matching memtable while a checkpoint is being published, so retry. After a failed
            // commit the catalog is never updated, and the read uses the data file alone.
            guard let memtable = known ?? (groupCommit.staged.withLock { $0.poison != nil } ? Memtable() : nil) else {
                sched_yield()
                continue
            }
            return RowSource(.transaction(TransactionRows(lmdb: lmdb, databases: databases)), memtable)
        }
    }

    /// Begins a read; if every reader slot is taken, first frees the slots of ended processes.
    static func beginRead(_ environment: Environment) throws(HoldfastError) -> Transaction {
        do throws(LMDBError) {
            do throws(LMDBError) {
                return try environment.beginRead()
            } catch {
                guard error.isReadersFull else { throw error }
                try environment.clearStaleReaders()
                return try environment.beginRead()
            }
        } catch {
            throw HoldfastError(error)
        }
    }
}

extension StoreView {
    /// The entries from the cursor on, up to the limits, but at least one unless the queue is empty.
    ///
    /// `position`: The first position to read, if that is after the cursor.
    /// `loaded`: The blocks that the read may use; nil for all.
    package func head(
        of region: RegionID,
        from position: UInt64 = 0,
        entriesMax: Int,
        bytesMax: Int,
        _ codec: FrameCodec,
        loaded: LoadedBlocks? = nil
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
            isLoaded = loaded?.has(block, memtableStart: memtableStart) ?? true
            return isLoaded && reader.take(block)
        }
        return reader.finish(isLoaded: isLoaded)
    }

    /// The gaps that operators have cut between the `entries` from `position` on, by their first position.
    ///
    /// If a row is damaged, the read ends at its gap, and the writer reports the damage.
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
    /// A block that waits to be decoded.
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
    /// Whether the limits allow no more entries.
    private var isFull = false
    /// Whether block bytes stay valid until the end of the read, so that their decoding can be deferred and batched.
    private let blocksStay: Bool
    /// The raw bytes of all blocks but the first, according to their headers.
    private var bytes = 0
    private var waiting: [Waiting] = []
    /// The estimated cost of decoding the waiting blocks, expressed as raw bytes of compressed blocks.
    private var waitingWork = 0
    /// For the first position of each gap that the read may cross, the position after it.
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

    /// The maximum number of blocks in a batch, which bounds the work that is wasted after a damaged block.
    private static let togetherMax = 256
    /// The minimum amount of work for which parallel decoding is worth waking other threads.
    private static let parallelWorkMin = 128 << 10
    /// How many times faster an uncompressed block is decoded than a compressed one.
    private static let plainBytesFactor = 8

    /// Takes the next block of the queue; false if the read needs no more.
    mutating func take(_ block: borrowing StoredBlock) -> Bool {
        isFull = head.entries.count >= entriesMax
        if isFull { return false }
        // A short read needs only the first block, which therefore does not wait for others.
        guard blocksStay, !head.entries.isEmpty else {
            return add(Self.decode(block.key, block.bytes, store, head.queue, codec))
        }
        let rawBytes = Int(BlockHeader.claimedRawBytes(block.bytes))
        bytes += rawBytes
        if waiting.count == Self.togetherMax || bytes > bytesMax || hasEnough(before: block.key) {
            guard addWaiting() else { return false }
        }
        waiting.append(Waiting(key: block.key, bytes: SharedBytes(unretained: block.bytes)))
        // An uncompressed block is longer than its writes.
        waitingWork += block.bytes.count < rawBytes ? rawBytes : rawBytes / Self.plainBytesFactor
        return true
    }

    /// Whether the waiting blocks, which end before `key`, have all entries that are still wanted.
    private func hasEnough(before key: [UInt8]) -> Bool {
        guard let position = try? Key.number(from: key.span), position > next else { return false }
        return position - next >= UInt64(entriesMax - head.entries.count)
    }

    /// The entries that were read.
    ///
    /// `isLoaded`: Whether all blocks that were needed could be used. If not, another read follows, and the waiting
    /// blocks are not decoded for this one.
    consuming func finish(isLoaded: Bool) -> ReplayStore.Head {
        head.isLoaded = isLoaded
        guard isLoaded else { return head }
        _ = addWaiting()
        // The end of the queue must be where the region's row says.
        skipRemoved()
        if !isFull, next != end { head.isDamaged = true }
        return head
    }

    private mutating func skipRemoved() {
        while !removed.isEmpty, let after = removed.removeValue(forKey: next) { next = after }
    }

    /// Decodes the waiting blocks, and adds their entries; false if the read needs no more.
    private mutating func addWaiting() -> Bool {
        guard !waiting.isEmpty else { return true }
        let (blocks, store, queue, codec) = (waiting, store, head.queue, codec)
        let decode = { @Sendable (index: Int) in
            blocks[index].bytes.withSpan { Self.decode(blocks[index].key, $0, store, queue, codec) }
        }
        let isLong = waitingWork >= Self.parallelWorkMin
        let decoded = isLong ? Parallel.map(blocks.count, decode) : blocks.indices.map(decode)
        waiting.removeAll(keepingCapacity: true)
        waitingWork = 0
        for block in decoded {
            isFull = head.entries.count >= entriesMax
            guard !isFull, add(block) else { return false }
        }
        return true
    }

    /// Adds the entries of a block, which is nil if it is damaged; false if the read needs no more.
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
        _ key: [UInt8],
        _ bytes: Span<UInt8>,
        _ store: StoreID,
        _ queue: UInt32,
        _ codec: FrameCodec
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
package struct LoadedBlocks: Sendable {
    /// The first position of the last loaded block.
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
    /// `isFirst`: Whether this is the region's first read. It loads nothing, because it may be the only one.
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
            // The page that leads to the next block is loaded by now, but not the block itself.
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

    /// Whether a block is in memory.
    ///
    /// `memtableStart`: The first position whose block is not in the data file yet.
    func has(_ block: borrowing StoredBlock, memtableStart: UInt64) -> Bool {
        guard let first = try? block.position() else { return false }
        return first <= last || first >= memtableStart
    }
}

extension StoreView {
    /// The position of the queue's first block that is only in the memtable; `UInt64.max` if there is none.
    func firstInMemtable(_ queue: UInt32) -> UInt64 {
        let first = memtable[.queue(queue)]?.added.first
        return first.flatMap { try? Key.number(from: $0.key.span) } ?? .max
    }
}

extension ReplayStore {
    /// The maximum number of entries for a read that runs on the caller's thread.
    private static let shortEntriesMax = 1024

    /// The entries at the head of a queue, up to the next damaged block.
    func readOnce(_ region: RegionID, entriesMax: Int, bytesMax: Int) async throws(HoldfastError) -> Head {
        let codec = codec
        guard entriesMax <= Self.shortEntriesMax else {
            return try await read { (view) throws(HoldfastError) in
                try view.head(of: region, entriesMax: entriesMax, bytesMax: bytesMax, codec)
            }
        }
        if let head = try readLoaded(region, entriesMax: entriesMax, bytesMax: bytesMax) { return head }
        let isFirst = loaded.withLock { $0[region] == nil }
        let (head, loaded) = try await read { (view) throws(HoldfastError) in
            let head = try view.head(of: region, entriesMax: entriesMax, bytesMax: bytesMax, codec)
            return (head, LoadedBlocks(view, head.queue, behind: head.entries.lastPosition, isFirst: isFirst))
        }
        self.loaded.withLock { $0[region] = loaded }
        return head
    }

    /// Reads the head of a queue on the calling thread; nil unless all the required blocks are in memory.
    func readLoaded(
        _ region: RegionID,
        entriesMax: Int,
        bytesMax: Int,
        at nanoseconds: UInt64 = System.monotonicNanoseconds
    ) throws(HoldfastError) -> Head? {
        guard let loaded = loaded.withLock({ $0[region] }), loaded.isValid(at: nanoseconds) else { return nil }
        let head = try readHere { (view) throws(HoldfastError) in
            try view.head(of: region, entriesMax: entriesMax, bytesMax: bytesMax, codec, loaded: loaded)
        }
        return head.isLoaded ? head : nil
    }
}
