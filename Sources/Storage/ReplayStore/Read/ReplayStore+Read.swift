internal import Dispatch
private import Glibc
internal import HoldfastLMDB
internal import HoldfastPlatform
package import RegionFailover
package import ReplayFormat
internal import Synchronization

extension ReplayStore {
    /// Runs `body` on a snapshot of the last commit, on a reader thread.
    package func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try checkProcess()
        let result = await withCheckedContinuation {
            (waiting: CheckedContinuation<Result<Value, HoldfastError>, Never>) in
            runOnReader { waiting.resume(returning: self.readSnapshot(body)) }
        }
        return try result.get()
    }

    /// Returns the sizes of the data file's live and free pages; the live size approximates the size of a copy.
    package func pageBytes() async throws(HoldfastError) -> (live: UInt64, free: UInt64) {
        try await read { (view) throws(HoldfastError) in try view.pageBytes() }
    }

    /// Runs `body` on a snapshot of the last commit, on the calling thread.
    func readInline<Value>(
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        try checkProcess()
        // `sync` runs the read on this thread, but through `readQueue`, so that `close` waits for it.
        return try readQueue.sync { readSnapshot(body) }.get()
    }

    /// Runs `body` on the calling thread; returns nil instead unless a region's rows are known to be in memory.
    package func readIfRecentlyRead<Value>(
        _ region: RegionID,
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value? {
        guard prefetched.withLock({ $0[region] })?.isValid(at: System.monotonicNanoseconds) == true else { return nil }
        try checkUsable()
        return try readInline(body)
    }

    private func readSnapshot<Value>(
        _ body: (borrowing StoreView) throws(HoldfastError) -> Value
    ) -> Result<Value, HoldfastError> {
        do throws(HoldfastError) {
            let opened = opened.withLock { opened in
                activeReads.wrappingAdd(1, ordering: .relaxed)
                return opened
            }
            defer { activeReads.wrappingSubtract(1, ordering: .releasing) }
            guard let opened else {
                throw groupCommit.staged.withLock { $0.isClosing ? nil : $0.poison } ?? GroupCommit.closed
            }
            return .success(try body(try beginSnapshot(in: opened.environment)))
        } catch {
            return .failure(error.at(path))
        }
    }

    /// Returns a snapshot of the last commit: an LMDB read transaction and the memtable that belongs to it.
    private func beginSnapshot(in environment: Environment) throws(HoldfastError) -> StoreView {
        while true {
            let lmdb = try Self.beginRead(environment)
            let number = lmdb.number
            let (databases, known, superblock) = catalog.withLock {
                // A checkpoint that is not published yet can have changed the superblock.
                ($0.databases, $0.memtable(above: number), number == $0.checkpoint ? $0.superblock : nil)
            }
            // The catalog has no matching memtable while a checkpoint is being published, so retry. After a failed
            // commit the catalog is never updated, and the read uses the data file alone.
            guard let memtable = known ?? (groupCommit.staged.withLock { $0.poison != nil } ? Memtable() : nil) else {
                sched_yield()
                continue
            }
            let rows = RowSource(.transaction(TransactionRows(lmdb: lmdb, databases: databases)), memtable)
            return try StoreView(ofOpenStore: rows, superblock)
        }
    }

    /// Begins an LMDB read transaction; if every reader slot is taken, it frees the slots of dead processes and
    /// retries.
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

extension ReplayStore {
    /// The result of reading a queue from its first unacknowledged entry, or from a later position.
    package struct Head: Sendable {
        package var queue: UInt32
        package var gone: UInt64
        package var entries = QueueEntries()
        /// The fencing epoch at the time of the read, for entries that were received from the process that has the
        /// store open.
        package var epoch: UInt64 = 0
        /// The number of entries that the limits have allowed, if ``entries`` was then cut at the end of an append.
        package var allowedCount = 0
        /// The entries that were left out from between ``entries``, because their keys are held back.
        package var heldBack: [QueueEntry] = []
        /// Whether the next block is damaged, so that the writer must skip it before more can be read.
        var isDamaged = false
        /// Whether every block that the read needed was in memory; if not, `entries` is incomplete and the read must be
        /// repeated on a reader thread.
        var isLoaded = true

        package init(queue: UInt32, gone: UInt64) { (self.queue, self.gone) = (queue, gone) }

        /// The same entries without a last append that is incomplete, unless that is the only one.
        package var endingBetweenAppends: Self {
            var head = self
            head.entries = entries.wholeAppends ?? entries
            return head
        }
    }

    /// Reads the first entries of a queue, and skips damaged blocks at its head.
    ///
    /// `position`: If not nil, the read starts at this position instead of at the head. Such a read-ahead stops before
    /// a damaged block instead of skipping it.
    package func readHead(
        _ region: RegionID,
        from position: UInt64? = nil,
        entriesMax: Int,
        bytesMax: Int,
        now: @Sendable () -> Timestamp
    ) async throws(HoldfastError) -> Head {
        var last: (queue: UInt32, position: UInt64)?
        sent.beginRead()
        defer { sent.endRead(last) }
        while true {
            let head = try await readUntilDamage(
                region,
                from: position ?? 0,
                entriesMax: entriesMax,
                bytesMax: bytesMax
            )
            if !head.entries.isEmpty { last = (head.queue, head.entries.lastPosition) }
            guard position == nil, head.entries.isEmpty, head.isDamaged else { return head }
            // Run a write transaction that quarantines the damaged block. A replica never quarantines blocks, so on a
            // replica this transaction throws, as does the next command that needs the block.
            let time = now()
            let isRepaired = try await transact { (transaction) throws(HoldfastError) in
                let before = transaction.core.running.changeCount
                _ = try transaction.headBlock(of: try transaction.queue(region), now: time, decoding: true)
                return transaction.core.running.changeCount != before
            }
            guard isRepaired else {
                throw HoldfastError(
                    code: .damaged,
                    message:
                        "The queue of region '\(region)' is damaged, and the damaged part could not be skipped. Keep a "
                        + "copy of the store, and run 'holdfast check --level full'.",
                    region: region
                )
            }
        }
    }

    /// The maximum number of entries for a read that runs on the caller's thread.
    private static let shortEntriesMax = 1024

    /// Reads entries from the head of a queue or from a later position, and stops at the first damaged block.
    func readUntilDamage(_ region: RegionID, from position: UInt64 = 0, entriesMax: Int, bytesMax: Int)
        async throws(HoldfastError) -> Head
    {
        let codec = codec
        guard entriesMax <= Self.shortEntriesMax else {
            return try await read { (view) throws(HoldfastError) in
                try view.head(of: region, from: position, entriesMax: entriesMax, bytesMax: bytesMax, codec)
            }
        }
        if let head = try readPrefetched(region, from: position, entriesMax: entriesMax, bytesMax: bytesMax) {
            return head
        }
        let isFirst = prefetched.withLock { $0[region] == nil }
        let (head, loaded) = try await read { (view) throws(HoldfastError) in
            let head = try view.head(of: region, from: position, entriesMax: entriesMax, bytesMax: bytesMax, codec)
            return (head, PrefetchedBlocks(view, head.queue, behind: head.entries.lastPosition, isFirst: isFirst))
        }
        self.prefetched.withLock { $0[region] = loaded }
        return head
    }

    /// Reads entries on the calling thread; nil unless all the required blocks are in memory.
    func readPrefetched(
        _ region: RegionID,
        from position: UInt64 = 0,
        entriesMax: Int,
        bytesMax: Int,
        at nanoseconds: UInt64 = System.monotonicNanoseconds
    ) throws(HoldfastError) -> Head? {
        guard let loaded = prefetched.withLock({ $0[region] }), loaded.isValid(at: nanoseconds) else { return nil }
        let head = try readInline { (view) throws(HoldfastError) in
            try view.head(of: region, from: position, entriesMax: entriesMax, bytesMax: bytesMax, codec, loaded: loaded)
        }
        return head.isLoaded ? head : nil
    }
}
