private import Dispatch
internal import HoldfastLMDB
internal import HoldfastPlatform
internal import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat

/// The in-memory state on which write transactions operate.
///
/// It holds the memtable and caches the rows that every transaction needs, including the changes of the current
/// transaction. Only the ``Transactor`` uses it, so it needs no lock; readers use ``catalog`` instead. Transactions
/// modify this state in place. To roll one back, ``rollBack()`` restores the last committed memtable and rebuilds the
/// caches from it.
final class StoreCore {
    let environment: Environment
    /// Reserves disk space for writes.
    let space: SpaceAllocator
    let options: StoreOptions
    let codec: FrameCodec
    var superblock: Superblock
    let checkpointedRows: TransactionRows
    /// The empty tables of queues that were removed before the store was opened.
    ///
    /// No reader gets a handle for them, so that the next synchronous checkpoint can delete them.
    var removedTables: Set<Table> = []
    /// All changes since the last checkpoint.
    private(set) var memtable = Memtable()
    var backgroundCheckpoint: BackgroundCheckpoint?
    /// Whether all small blocks since the last checkpoint have been merged, so that the next checkpoint can start.
    var hasMergedSmallBlocks = false
    /// The changes since the background checkpoint began, which become the memtable when it finishes.
    private var nextMemtable: Memtable?
    /// The write-ahead journal, which makes small transactions durable.
    var journal: StoreJournal
    /// Keeps the files consistent while another program copies them.
    var copyWatch: CopyWatch
    /// Whether the journal is in use, but the last transaction went directly to the data file.
    var hasBypassedJournal = false
    /// The state that other threads need to read the store, as of the last commit.
    let catalog: Lock<StoreCatalog>
    var queues: [RegionID: QueueState] = [:] { didSet { lastQueue = nil } }
    /// The most recently used queue, cached because the next call is usually for the same region.
    private var lastQueue: QueueState?
    /// The fencing epoch, cached so that an append with a stale epoch can be rejected.
    var epoch: UInt64 = 0
    /// The limits on all queues together.
    var totalLimits = TotalLimits.unlimited
    /// The failover machine; nil for a replica's store whose log has configured no deployment yet.
    var failover: FailoverState? { didSet { updateHistoryCapacity() } }
    var history = EventHistory()
    /// Whether the rows of requeued entries are valid; if not, the first change rewrites them.
    var requeues = RequeueValidity.valid(trace: nil)
    /// See ``StoreTransaction/hasDeliveryRules``.
    var hasDeliveryRules = true
    /// See ``StoreTransaction/keepsReceipts``.
    var keepsReceipts = true
    /// The error for an append that would store new writes while the disk is full; nil if the disk has space.
    var spaceRefusal: HoldfastError?
    /// See ``StoreTransaction/hasParkingRules``.
    var hasParkingRules = true
    /// Whether the previous process closed the store cleanly, as opposed to crashing.
    var wasClosed = true
    /// Whether all leaf pages have been verified since the store was opened, showing that no two values share a page.
    var arePagesVerified = false
    /// The number of the last committed transaction.
    var lastTransaction: UInt64 = 0
    /// The state of the running transaction, or of the last one until the next begins.
    var running = RunningTransaction()

    /// Creates the state without reading any rows.
    ///
    /// `isReplica`: Whether the store belongs to a replica, which needs no journal.
    init(
        environment: Environment,
        dataFile: File,
        options: StoreOptions,
        superblock: Superblock,
        isReplica: Bool
    ) throws(HoldfastError) {
        self.environment = environment
        self.options = options
        self.codec = FrameCodec()
        self.superblock = superblock
        self.isReplicated = isReplica
        self.catalog = Lock(StoreCatalog(store: superblock.store))
        self.checkpointedRows = TransactionRows(lmdb: try ReplayStore.beginRead(environment), databases: [:])
        let directory = FileSystem.realPath(FileSystem.parent(of: dataFile.path))
        self.journal = StoreJournal(in: directory, isReplica: isReplica, options: options)
        self.copyWatch = CopyWatch(directory, environment)
        let pageSize = try engine { () throws(LMDBError) in try environment.pageSize() }
        self.space = SpaceAllocator(dataFile, environment, pageSize: pageSize, options: options)
    }

    /// The store's rows with all changes, including those of the running transaction.
    var rows: RowSource { RowSource(.transaction(checkpointedRows), memtable) }

    /// Whether only a replicated log changes the store.
    ///
    /// Limits then count raw bytes, since blocks can differ between replicas. Damaged blocks are not quarantined,
    /// because that change would not be in the log and the replicas would diverge.
    let isReplicated: Bool

    /// A region's queue; nil when it has none.
    func queue(of region: RegionID) -> QueueState? {
        if lastQueue?.region != region { lastQueue = queues[region] }
        return lastQueue
    }

    func bytesAgainstLimit(_ row: RegionRow) -> UInt64 { isReplicated ? row.rawBytes : row.storedBytes }

    /// Finishes the current transaction and, if it committed, publishes its changes to readers.
    func endTransaction(committed: Bool) {
        failover?.endTransaction(committed: committed)
        guard committed, !running.changes.isEmpty else { return }
        catalog.withLock {
            $0.add(running.changes, to: (memtable, nextMemtable))
            $0.epoch = epoch
            $0.superblock = superblock
        }
    }

    /// Publishes the complete state for other threads, as after a checkpoint.
    func publish() {
        var published = StoreCatalog(
            databases: checkpointedRows.databases,
            checkpoint: checkpointedRows.number,
            memtable: memtable,
            store: superblock.store
        )
        published.epoch = epoch
        published.superblock = superblock
        catalog.withLock { $0 = published }
    }

    /// Rolls back a failed transaction by restoring the committed memtable and rebuilding the cached rows.
    func rollBack() throws(HoldfastError) {
        (memtable, nextMemtable) = catalog.withLock { $0.currentMemtables }
        beginTransaction()
        queues = [:]
        try loadCachedRows(from: try StoreView.open(rows))
        updateHistoryCapacity()
    }

    // Swift enforces exclusive access to class properties at run time, unless it can prove that no other code runs
    // during an access. To avoid those checks, the functions below move a memtable or an array into a local variable,
    // change it, and move it back.

    /// Adds a change to the running transaction.
    func apply(_ change: RowChange) {
        recordChange(change)
        var memtable = exchange(&self.memtable, with: Memtable())
        memtable.apply(change)
        self.memtable = memtable
        if backgroundCheckpoint != nil { applyToNextMemtable(change) }
    }

    /// Deletes adjacent key-value pairs that were appended since the last checkpoint, and so are only in the memtable.
    func deleteAppended(_ keys: [[UInt8]], in table: Table) {
        precondition(backgroundCheckpoint == nil, "a running checkpoint has some of the pairs")
        for key in keys { recordChange(RowChange(.delete, table, key: key)) }
        var memtable = exchange(&self.memtable, with: Memtable())
        memtable.deleteAppended(keys, in: table)
        self.memtable = memtable
    }

    private func applyToNextMemtable(_ change: RowChange) {
        var nextMemtable = exchange(&self.nextMemtable, with: nil)
        nextMemtable?.apply(change)
        self.nextMemtable = nextMemtable
    }

    /// Replaces the value of a key that was written since the last checkpoint; returns false if there is no such key.
    func replace(_ value: [UInt8], key: [UInt8], in table: Table) -> Bool {
        var memtable = exchange(&self.memtable, with: Memtable())
        let isReplaced = memtable.replace(value, key: key, in: table)
        self.memtable = memtable
        if isReplaced {
            let change = RowChange(.put, table, key: key, value: value)
            recordChange(change)
            if backgroundCheckpoint != nil { applyToNextMemtable(change) }
        }
        return isReplaced
    }

    private func recordChange(_ change: RowChange) {
        running.changeCount += 1
        var changes = exchange(&running.changes, with: [])
        changes.append(change)
        running.changes = changes
    }

    /// Adds a queue to those that the transaction uses.
    func touch(_ queue: QueueState) {
        var queues = exchange(&running.touchedQueues, with: [])
        queues.append(queue)
        running.touchedQueues = queues
    }

    /// Records that the current transaction has committed and that its changes stay in the memtable.
    func commitToMemtable() {
        lastTransaction += 1
        memtable.transaction = lastTransaction
        nextMemtable?.transaction = lastTransaction
    }

    /// Empties the memtable after a synchronous checkpoint, and publishes the new state.
    func completeCheckpoint() {
        clearMergeCandidates(keepsTail: isReplicated)
        lastTransaction += 1
        memtable = Memtable()
        // The data file has these changes, so `endTransaction` must not add them to the catalog.
        running.changes = []
        publish()
    }

    /// Starts the second memtable, `nextMemtable`, when a background checkpoint begins.
    func beginBackgroundCheckpoint() {
        clearMergeCandidates()
        nextMemtable = Memtable()
        catalog.withLock { $0.beginBackgroundCheckpoint(memtable) }
    }

    /// Replaces the memtable with `nextMemtable` after the background checkpoint has succeeded.
    func completeBackgroundCheckpoint() {
        memtable = exchange(&nextMemtable, with: nil) ?? Memtable()
        catalog.withLock { $0.completeBackgroundCheckpoint() }
    }

    /// Discards `nextMemtable` after the background checkpoint has failed; the memtable still has every change.
    func abortBackgroundCheckpoint() {
        nextMemtable = nil
        catalog.withLock { $0.abortBackgroundCheckpoint() }
    }

    private func updateHistoryCapacity() { history.capacity = failover?.committed.configuration.historyCapacity ?? 0 }

    func beginTransaction() {
        var last = exchange(&running, with: RunningTransaction())
        for queue in last.touchedQueues { queue.beginTransaction() }
        // Reuse the arrays, which saves their allocations in each transaction.
        last.touchedQueues.removeAll(keepingCapacity: true)
        last.changes.removeAll(keepingCapacity: true)
        running = RunningTransaction(changes: last.changes, touchedQueues: last.touchedQueues)
    }

    /// Opens every database of the store, replays the journal, and caches the rows that every transaction needs.
    ///
    /// Records that a crash left in the journal are replayed into the memtable, and the next checkpoint writes them to
    /// the data file. Throws if the store's rows are older than its queues or its history, which indicates a lost
    /// write.
    func recover(from directory: String) throws(HoldfastError) {
        let (databases, unknown) = try openDatabases()
        try engine { () throws(LMDBError) in try checkpointedRows.renew(databases) }
        // Replay the journal before reading any other row, because it may replace a row that is damaged on disk.
        var view = try StoreView.open(rows, unknown)
        if let note = view.superblock.journal, note.id != nil {
            (memtable, journal.lastRecord) = try JournalRecords.replay(note, in: directory, besideWriter: false)
            view = try StoreView.open(rows, unknown)
        }
        try view.verifyRowsAreNewest()
        try loadCachedRows(from: view)
        lastTransaction = max(checkpointedRows.number, superblock.journal?.transaction ?? 0, memtable.transaction ?? 0)
        let owned = Set(queues.values.map(\.row.number))
        for table in view.tables {
            guard let queue = table.queue, queue < superblock.nextQueue, !owned.contains(queue) else { continue }
            if try view.count(table) == 0 { removedTables.insert(table) }
        }
        guard !removedTables.isEmpty else { return }
        let used = databases.filter { !removedTables.contains($0.key) }
        try engine { () throws(LMDBError) in try checkpointedRows.renew(used) }
    }

    /// Switches to the file that has replaced the data file; it has the same rows, so all cached ones stay valid.
    ///
    /// No read may be running. If this throws, the store must be poisoned.
    func reopenDataFile() throws(HoldfastError) {
        let directory = space.files.directory
        checkpointedRows.end()
        // Another thread can briefly take the descriptors that LMDB has just closed, so retry for a quarter second.
        for attemptsLeft in (0...25).reversed() {
            do throws(LMDBError) {
                try environment.reopen(in: directory)
                break
            } catch {
                guard attemptsLeft > 0 else { throw HoldfastError(error) }
                _ = DispatchSemaphore(value: 0).wait(timeout: .now() + .milliseconds(10))
            }
        }
        let databases = try openDatabases().databases.filter { !removedTables.contains($0.key) }
        checkpointedRows.restart(with: try ReplayStore.beginRead(environment), databases: databases)
        publish()
    }

    /// Opens all tables of the store.
    ///
    /// It also returns the name of the first database that is not a table of a store.
    ///
    /// Although nothing changes on the disk, this uses a write transaction and commits it, because LMDB would close the
    /// database handles at the end of any other transaction.
    private func openDatabases() throws(HoldfastError) -> (databases: [Table: Database], unknown: String?) {
        let lmdb = try engine { () throws(LMDBError) in try environment.beginWrite() }
        var names: [String] = []
        let main = try engine { () throws(LMDBError) in try lmdb.mainDatabase() }
        try lmdb.scan(main) { (key, _) throws(HoldfastError) in
            names.append(String(decoding: key, as: UTF8.self))
            return true
        }
        var databases: [Table: Database] = [:]
        var unknown: String?
        for name in names {
            guard let table = Table(name: name) else {
                unknown = unknown ?? name
                continue
            }
            databases[table] = try engine { () throws(LMDBError) in try lmdb.database(name, create: false) }
        }
        do throws(LMDBError) {
            try lmdb.commit()
        } catch {
            throw HoldfastError(error)
        }
        return (databases, unknown)
    }

    /// Reads the superblock, the rows of the regions, and the settings.
    private func loadCachedRows(from view: borrowing StoreView) throws(HoldfastError) {
        superblock = view.superblock
        for (region, row) in try view.regionRows() { queues[region] = QueueState(region, row) }
        (history.nextNumber, history.count) = try view.historyState()
        history.retained = view.retainedChanges()
        requeues = view.requeueValidity(history.retained, queues.values.map(\.row))
        let epoch = try view.controllerRow(Key.controller(ControllerRows.Name.epoch.rawValue))
        self.epoch =
            try epoch.map { fields throws(HoldfastError) in
                try format("The epoch") { () throws(FormatError) in try ControllerRows.number(decoding: fields.span) }
            } ?? 0
        totalLimits = try view.totalLimits()
        try view.loadDictionaries(into: codec)
    }
}
