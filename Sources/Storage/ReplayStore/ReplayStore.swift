internal import Dispatch
private import Glibc
internal import HoldfastLMDB
internal import HoldfastPlatform
package import HoldfastZstd
private import Logging
package import RegionFailover
package import ReplayFormat
internal import Synchronization

/// Durable replay queues, one for each region, in one LMDB environment.
///
/// Write transactions are serialised and batched by ``GroupCommit``. Reads run concurrently with them, each on a
/// consistent snapshot that consists of an LMDB read transaction and the memtable of changes since that checkpoint.
package final class ReplayStore: Sendable {
    /// The store's directory as the caller named it, for messages.
    ///
    /// It may be relative to an earlier working directory, so use ``files`` to reach a file.
    package let path: String
    /// The store's identity.
    package let storeID: StoreID
    package let options: StoreOptions
    /// Where the store's files were when it was opened.
    package let files: OpenFiles
    let groupCommit: GroupCommit
    package let codec: FrameCodec
    private let processID = System.processID
    /// Each read begins under this lock, so a compaction holds it to keep new reads waiting.
    let opened: Lock<Opened?>
    /// The number of reads that have begun and not ended.
    let activeReads = Atomic(0)
    let catalog: Lock<StoreCatalog>
    /// Wakes tasks when queues have changed.
    package var signal: QueueSignal { groupCommit.signal }
    /// How long the store's disk operations are taking.
    package var disk: DiskWatch { groupCommit.disk }
    /// Counts the heartbeats of each region, and wakes the replays that wait for one.
    package let heartbeats = QueueSignal()
    /// For each region whose queue a replay or a drain has claimed for exclusive use, the random number that identifies
    /// the claim.
    let claims = Lock<[RegionID: UInt64]>([:])
    /// The blocks that the last read of each region has prefetched.
    let prefetched = Lock<[RegionID: PrefetchedBlocks]>([:])
    package let sent: SentPositions
    /// The fencing epoch as of the last commit.
    package var epoch: UInt64 { catalog.withLock { $0.epoch } }
    /// The threads of the reads that may wait for the disk.
    private let readers = BlockingPool(label: "holdfast.read", threadsMax: 8)
    /// The concurrent dispatch queue that every read enters; `close` waits for them with a barrier.
    let readQueue = DispatchQueue(label: "holdfast.reading", attributes: .concurrent)

    /// The task that compacts the store when that is due.
    private let compactor = Lock<Task<Void, Never>?>(nil)

    /// The resources that reads need, which are released when the store closes.
    struct Opened: Sendable {
        var environment: Environment
        var directory: StoreDirectory
    }

    private init(
        path: String,
        core: StoreCore,
        options: StoreOptions,
        groupCommit: GroupCommit,
        opened: Opened
    ) {
        self.path = path
        self.codec = core.codec
        self.files = core.space.files
        self.options = options
        self.groupCommit = groupCommit
        self.storeID = core.superblock.store
        self.catalog = core.catalog
        sent = SentPositions(
            ends: core.queues.values.reduce(into: [:]) { $0[$1.row.number] = $1.row.nextPosition &- 1 }
        )
        self.opened = Lock(opened)
        compactor.withLock { $0 = startCompactor() }
    }

    deinit {
        if processID == System.processID { compactor.withLock { $0 }?.cancel() }
        groupCommit.requestClose()
    }

    // MARK: Opening

    /// Whether to open an existing store, or to create one.
    package enum Opening: Sendable {
        case existing
        /// Creates an empty store with this identity, which `prepare` then fills.
        case new(StoreID, created: Timestamp)
    }

    /// Opens the store in the directory at `path`, or creates one there.
    ///
    /// `cluster`: The ID of the replicated log, for a replica's store; nil for a standalone store.
    /// `prepare`: Runs in a transaction of its own before all others, on the writer thread, and installs the store's
    /// failover state machine.
    package static func open<Value: Sendable>(
        _ path: String,
        _ opening: Opening,
        replicaOf cluster: [UInt8]? = nil,
        options: StoreOptions,
        prepare: @escaping @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> (ReplayStore, Value) {
        try options.metrics.checkLabels()
        let result = await withCheckedContinuation {
            (waiting: CheckedContinuation<Result<(ReplayStore, Value), HoldfastError>, Never>) in
            do throws(SystemError) {
                try startThread(name: "holdfast-writer") {
                    runWriter(at: path, opening: opening, replicaOf: cluster, options: options, prepare: prepare) {
                        waiting.resume(returning: $0)
                    }
                }
            } catch {
                waiting.resume(returning: .failure(HoldfastError(error)))
            }
        }
        return try result.get()
    }

    /// Runs the writer thread, from opening the store to closing it.
    private static func runWriter<Value: Sendable>(
        at path: String,
        opening: Opening,
        replicaOf cluster: [UInt8]?,
        options: StoreOptions,
        prepare: @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value,
        onOpen: (Result<(ReplayStore, Value), HoldfastError>) -> Void
    ) {
        System.blockFileSizeSignal()
        let groupCommit = GroupCommit()
        var directory: StoreDirectory?
        var failure: HoldfastError?
        do throws(HoldfastError) {
            try openAndRun(
                groupCommit,
                at: path,
                opening: opening,
                replicaOf: cluster,
                options: options,
                prepare: prepare,
                lockedDirectory: &directory,
                onOpen: onOpen
            )
        } catch {
            failure = error.at(path)
            // These refusals precede the first commit, and must not make a closed store look crashed.
            let refusals: [HoldfastError.Code] = [
                .alreadyExists, .backup, .formatTooNew, .invalidConfiguration, .logWentBack, .replicatedStore,
            ]
            if refusals.contains(error.code) { directory?.restoreShutdownRecord() }
        }
        // `openAndRun` has released its references to the LMDB environment. Close the environment, then unlock the
        // directory, and only then report a failure or the close, because the caller may reopen the store at once.
        directory?.closeEnvironment()
        directory = nil
        if let failure { onOpen(.failure(failure)) }
        groupCommit.writerExited()
    }

    /// Opens the store, reports this to the caller, and runs transactions until the store is closed.
    ///
    /// Throws when the store cannot be opened.
    private static func openAndRun<Value: Sendable>(
        _ groupCommit: GroupCommit,
        at path: String,
        opening: Opening,
        replicaOf cluster: [UInt8]?,
        options: StoreOptions,
        prepare: @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value,
        lockedDirectory: inout StoreDirectory?,
        onOpen: (Result<(ReplayStore, Value), HoldfastError>) -> Void
    ) throws(HoldfastError) {
        let core: StoreCore
        do {
            let (prepared, directory) = try openCore(
                at: path,
                opening: opening,
                replicaOf: cluster,
                options: options,
                lockedDirectory: &lockedDirectory
            )
            core = prepared
            let value: Value
            do throws(HoldfastError) {
                value = try runOpeningTransaction(core, wasClosed: directory.recordsCleanShutdown, prepare)
                if case .new = opening { try syncDirectoryEntries(path) }
                try directory.recordStoreExists()
            } catch {
                // If creating the store failed, remove the data file, even if its first commit succeeded.
                if case .new = opening { try? FileSystem.remove(path + "/" + DataFile.name) }
                // Damage is found before anything is written, so the reserved space can be released. That is not safe
                // after a failed commit, when the required length of the file is unknown.
                if case .existing = opening, error.code == .damaged { core.space.undoPreallocation() }
                throw error
            }
            core.endTransaction(committed: true)
            core.publish()
            let open = Opened(environment: core.environment, directory: directory)
            onOpen(
                .success(
                    (
                        ReplayStore(path: path, core: core, options: options, groupCommit: groupCommit, opened: open),
                        value
                    )
                )
            )
        }
        Transactor.run(groupCommit, core)
        FaultPoint.reach(.close)
        // After a failure (`poison`), the file's content and required length are unknown, so skip the final checkpoint
        // and the truncation.
        guard groupCommit.staged.withLock({ $0.poison == nil }) else {
            // Wait for a running background checkpoint, so that the directory is unlocked only when nothing writes to
            // it.
            try? core.backgroundCheckpoint?.wait()
            return
        }
        if core.writeFinalCheckpoint() {
            core.space.close()
            lockedDirectory?.recordCleanShutdown()
        }
    }

    /// Runs the transaction that prepares a store, and returns once it is durable.
    ///
    /// If the previous process did not close the store, its last commit may exist only in the page cache, and after a
    /// failed fsync it may never reach the disk. In that case the function commits even if nothing has changed.
    private static func runOpeningTransaction<Value>(
        _ core: StoreCore,
        wasClosed: Bool,
        _ prepare: (inout StoreTransaction) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        core.wasClosed = wasClosed
        var transaction = StoreTransaction(core)
        if !core.rows.has(.superblock) { transaction.createTables() }
        let value = try prepare(&transaction)
        if let failure = core.running.failure { throw failure }
        guard core.running.changeCount > 0 || !wasClosed || core.hasUncheckpointedChanges else {
            // The data file is complete and synced, so any journal files are obsolete and can be removed. This would
            // not be safe after an unclean shutdown, when the commit that made them obsolete may exist only in the page
            // cache.
            core.journal.remove()
            return value
        }
        core.space.reserveSpaceForRemoval()
        core.running.superblockChanged = core.running.superblockChanged || core.running.changeCount == 0
        try transaction.prepareCommit()
        do throws(StoreCore.PersistFailure) {
            try core.checkpoint(keepsJournal: false)
        } catch {
            throw error.error
        }
        return value
    }

    /// Syncs a new store's directory and its parent, so that the directory entries of the store and its files are
    /// durable.
    private static func syncDirectoryEntries(_ path: String) throws(HoldfastError) {
        try system { () throws(SystemError) in try FileSystem.syncDirectory(path) }
        FaultPoint.reach(.namesSync)
        try system { () throws(SystemError) in try FileSystem.syncDirectoryEntry(of: path) }
        FaultPoint.reach(.parentSync)
    }

    /// Closes the store, and releases the directory.
    ///
    /// Appends and transactions that were submitted earlier are completed and synced first.
    ///
    /// Calling it again does nothing.
    package func close() async {
        // A forked child has no writer thread, and owns nothing that it could close.
        guard processID == System.processID else { return }
        compactor.withLock { $0 }?.cancel()
        await groupCommit.close()
        // Running reads hold the environment, so wait for them.
        await withCheckedContinuation { waiting in
            runOnReader(isExclusive: true) {
                self.opened.withLock { opened in
                    opened?.directory.closeEnvironment()
                    opened = nil
                }
                waiting.resume()
            }
        }
    }

    /// Runs a blocking call for the store's disk without blocking a thread of Swift's pool.
    package func waitingForDisk<Value: Sendable>(_ call: @escaping @Sendable () -> Value) async -> Value {
        await withCheckedContinuation { waiting in runOnReader { waiting.resume(returning: call()) } }
    }

    /// Runs blocking I/O on a reader thread; `close` waits for work that has already started.
    func runOnReader(isExclusive: Bool = false, _ work: @escaping @Sendable () -> Void) {
        readers.run { [readQueue] in readQueue.sync(flags: isExclusive ? .barrier : [], execute: work) }
    }

    // MARK: Changing

    /// The error of the last append if it failed for lack of disk space; otherwise nil.
    package var spaceRefusal: HoldfastError? { groupCommit.spaceRefusal.withLock { $0 } }

    /// Whether the tables of removed regions have used up most of LMDB's handles; reopening the store frees them.
    package var isShortOfTables: Bool {
        let count = catalog.withLock { catalog in
            catalog.databases.count + catalog.currentMemtables.0.tables.count { catalog.databases[$0.table] == nil }
        }
        return count >= StoreLimits.databasesMax * 3 / 4
    }

    /// Throws if a change would be refused: after a close or a failure, and in a forked child.
    package func checkUsable() throws(HoldfastError) {
        try checkProcess()
        let error = groupCommit.staged.withLock { $0.poison ?? ($0.isClosing ? GroupCommit.closed : nil) }
        if let error { throw error.at(path) }
    }

    /// Throws in a forked child of the process that opened the store.
    func checkProcess() throws(HoldfastError) {
        guard processID == System.processID else {
            throw HoldfastError(
                code: .forkedChild,
                message:
                    "The store was opened by process \(processID), and its forked child \(System.processID) cannot use "
                    + "it. Open stores after forking, in one process only."
            ).at(path)
        }
    }

    /// Atomically queues `writes` for all of `regions`.
    ///
    /// Set `waits` if the caller retries when the queue is full, so that this attempt is not counted as a rejection.
    /// `turn` is the call's place among those that wait for capacity. `requeue` is set for writes that have been in a
    /// queue before.
    ///
    /// - Returns: A receipt for each region, in the order given, once the writes are durable.
    package func append(
        _ writes: AppendWrites,
        to regions: [RegionID],
        ifEpoch: UInt64?,
        at now: Timestamp,
        waits: Bool = false,
        turn: AppendRound.Turn? = nil,
        requeue: Requeue? = nil
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try checkProcess()
        let call = try AppendCall(
            writes,
            to: regions,
            ifEpoch: ifEpoch,
            enqueuedAt: now,
            codec: codec,
            level: options.compressionLevel,
            waits: waits,
            turn: turn,
            requeue: requeue
        )
        let response = await withTaskCancellationHandler {
            await WaitingTask<GroupCommit.Completion>.wait { waiting in
                if let turn = call.turn { return turn.submit(call, waiting) }
                let error = groupCommit.submit(bytes: call.bytes) { $0.appends.add(call, waiting) }
                if let error { waiting.wake(with: GroupCommit.Completion(outcome: .refused(error))) }
                // If the task was cancelled before `submit`, the cancellation handler found no call to remove.
                if call.isCancelled.load(ordering: .acquiring) { cancel(call) }
            }
        } onCancel: {
            cancel(call)
        }
        response.others?.resumeCallers()
        if !response.wasShared { await groupCommit.yieldIfDue() }
        switch response.outcome {
        case .queued(let receipts): return receipts
        case .single(let position, let transaction): return [AppendReceipt(regions[0], only: position, in: transaction)]
        case .shared(let firsts, let offset, let transaction):
            return regions.indices.map { AppendReceipt(regions[$0], only: firsts[$0] + offset, in: transaction) }
        case .refused(let error): throw error.at(path)
        }
    }

    /// Increments the metric of refused calls for an append that was rejected after a wait, or by the replicated log.
    package func countRefusedCall() { StoreMetrics(options.metrics).countRefusedCall() }

    func cancel(_ call: AppendCall) {
        call.isCancelled.store(true, ordering: .releasing)
        guard let waiting = groupCommit.cancel(call) else { return }
        let error = HoldfastError(
            code: .cancelled,
            message: "The task was cancelled before anything of the call was queued."
        )
        waiting.wake(with: GroupCommit.Completion(outcome: .refused(error)))
    }

    /// Runs `body` in a transaction, ahead of the pending appends.
    ///
    /// `puts` gives an upper bound, in bytes, for each large value that `body` stores. On a full disk, a transaction
    /// with such values is rejected like an append, which keeps the reserved disk space for transactions that only
    /// remove data. Set `isShort` if the transaction takes no longer than a small append, so that it may run on the
    /// caller's thread. Set `isOccasional` if the caller will not submit another transaction at once.
    ///
    /// - Returns: The result of `body`, once the transaction is durable.
    package func transact<Value: Sendable>(
        adding puts: [Int] = [],
        isShort: Bool = false,
        isOccasional: Bool = false,
        _ body: @escaping @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try checkProcess()
        let outcome = Lock<Result<Value, HoldfastError>?>(nil)
        let failure = await withCheckedContinuation { (waiting: CheckedContinuation<HoldfastError?, Never>) in
            let control = GroupCommit.Control(
                valueSizes: puts,
                isOccasional: isOccasional,
                run: { transaction in
                    let before = transaction.core.running.changeCount
                    do throws(HoldfastError) {
                        let value = try body(&transaction)
                        outcome.withLock { $0 = .success(value) }
                        return nil
                    } catch {
                        // An error after the first change would leave a partial update, so it aborts the whole
                        // transaction.
                        return transaction.core.running.changeCount == before ? error : transaction.abort(with: error)
                    }
                },
                complete: { waiting.resume(returning: $0) }
            )
            if let error = groupCommit.submit(bytes: isShort ? 0 : .max, { $0.controls.append(control) }) {
                waiting.resume(returning: error)
            }
        }
        await groupCommit.yieldIfDue()
        if let failure { throw failure.at(path) }
        guard case .success(let value) = outcome.withLock({ $0 }) else {
            preconditionFailure("a transaction without a refusal has a value")
        }
        return value
    }

    /// Forces a checkpoint, and returns when every commit so far is in the data file.
    ///
    /// A replica keeps its latest commits only in memory and reapplies them from the replicated log after a crash. The
    /// log must therefore retain those entries until this function returns.
    package func syncCommits() async throws(HoldfastError) {
        try checkUsable()
        let error = await withCheckedContinuation { (waiting: CheckedContinuation<HoldfastError?, Never>) in
            let control = GroupCommit.Control(
                forcesCheckpoint: true,
                run: { _ in nil },
                complete: { waiting.resume(returning: $0) }
            )
            if let error = groupCommit.submit(bytes: .max, { $0.controls.append(control) }) {
                waiting.resume(returning: error)
            }
        }
        if let error { throw error.at(path) }
    }
}

extension StoreTransaction {
    /// Creates the tables and the superblock of a new store.
    fileprivate mutating func createTables() {
        for table in [Table.superblock, .regions, .controller, .history, .lost, .dictionaries, .raft] {
            createTable(table)
        }
        core.running.superblockChanged = true
        core.running.changeCount += 1
        FaultPoint.reach(.tablesMake)
    }
}

extension AppendReceipt {
    /// The receipt for a single write that was accepted, and has displaced nothing.
    fileprivate init(_ region: RegionID, only position: UInt64, in transaction: UInt64) {
        self.init(
            region: region,
            positions: position..<(position + 1),
            duplicates: [],
            dropped: 0,
            durability: .synced(transaction: transaction),
            events: []
        )
    }
}
