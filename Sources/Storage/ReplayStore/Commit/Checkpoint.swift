private import Dispatch
private import HoldfastBytes
internal import HoldfastLMDB
internal import HoldfastPlatform
internal import ReplayFormat

/// An LMDB write transaction that flushes the memtable to the data file.
///
/// Most commits only append a record to the write-ahead journal and update the memtable. A checkpoint later writes the
/// accumulated changes to the B-tree in one LMDB commit, so the cost of LMDB's two syncs and of its copy-on-write pages
/// is shared by many transactions.
///
/// The invariant is that a checkpoint always writes the whole memtable, atomically. The data file therefore holds
/// exactly the state of the store after some transaction, never a mixture of two states. The same commit stores the
/// number of the last journal record that it includes, so crash recovery knows where to start replaying. Journal
/// records may be overwritten only after the checkpoint that includes them is durable.
struct Checkpoint: ~Copyable {
    private var lmdb: Transaction
    /// The open databases, including those that this checkpoint creates.
    private var databases: [Table: Database]

    /// The ways in which a checkpoint can fail.
    enum Failure: Error {
        /// Another process has changed the data file.
        case foreignWriter
        /// The LMDB transaction was aborted before its commit, so the data file is unchanged.
        case aborted(HoldfastError)
        /// LMDB's commit returned an error, so the changes may or may not have reached the disk.
        case commit(LMDBError)
    }

    /// Writes `memtable` to the data file, and returns the open databases.
    ///
    /// `last` is the LMDB transaction number of the previous checkpoint. If the new transaction does not follow it
    /// directly, another process has written to the file. The tables in `removed` are deleted instead of written;
    /// nobody may use a handle for them.
    static func write(
        _ memtable: Memtable,
        deleting removed: Set<Table> = [],
        after last: UInt64,
        databases: [Table: Database],
        environment: Environment
    ) throws(Failure) -> [Table: Database] {
        try System.withFileSizeSignalBlocked { () throws(Failure) in
            var checkpoint: Checkpoint
            do throws(HoldfastError) {
                checkpoint = try Checkpoint(environment, databases)
            } catch {
                throw .aborted(error)
            }
            guard checkpoint.lmdb.number == last + 1 else { throw .foreignWriter }
            do throws(LMDBError) {
                try checkpoint.write(memtable, deleting: removed)
            } catch {
                throw .aborted(HoldfastError(error))
            }
            do throws(LMDBError) { return try checkpoint.commit() } catch { throw .commit(error) }
        }
    }

    /// Begins the LMDB write transaction, which excludes every other writer.
    ///
    /// It first clears the reader slots of killed processes, because a stale slot keeps LMDB from reusing pages. The
    /// older free pages would become fragmented, large blocks would find no contiguous run, and the file would grow
    /// permanently.
    private init(_ environment: Environment, _ databases: [Table: Database]) throws(HoldfastError) {
        _ = try? environment.clearStaleReaders()
        lmdb = try engine { () throws(LMDBError) in try environment.beginWrite() }
        self.databases = databases
    }

    /// Applies the memtable's changes to the LMDB transaction, table by table.
    private mutating func write(_ memtable: Memtable, deleting removed: Set<Table>) throws(LMDBError) {
        // Delete first, which frees handles for the tables that are created.
        for name in removed.map(\.name).sorted() {
            if let database = try lmdb.database(name, create: false) { try lmdb.delete(database) }
        }
        for (table, changes) in memtable.tables.sorted(by: { $0.table.name < $1.table.name })
        where !removed.contains(table) {
            try write(changes, table)
        }
    }

    private mutating func write(_ changes: Memtable.Changes, _ table: Table) throws(LMDBError) {
        let database = try openOrCreateDatabase(table)
        if changes.isCleared { try lmdb.removeAll(in: database) }
        for key in changes.deletedFromFront { try lmdb.deleteFirst(expecting: key, in: database) }
        for pair in changes.rows {
            if let value = pair.value {
                try lmdb.put(pair.key, value.span, in: database)
            } else {
                try lmdb.delete(pair.key, in: database)
            }
        }
        for pair in changes.appended {
            guard let value = pair.value, try !append(pair.key, value, to: database) else { continue }
            try lmdb.put(pair.key, value.span, in: database)
        }
    }

    /// Appends a block at the end of its table; false if a damaged key there is greater than the block's key.
    private mutating func append(
        _ key: [UInt8],
        _ block: [UInt8],
        to database: Database
    ) throws(LMDBError) -> Bool {
        do throws(LMDBError) {
            try lmdb.append(key, size: block.count, in: database) { $0.append(copying: block.span) }
            return true
        } catch {
            guard error.isKeyExists else { throw error }
            return false
        }
    }

    private mutating func openOrCreateDatabase(_ table: Table) throws(LMDBError) -> Database {
        if let database = databases[table] { return database }
        guard let database = try lmdb.database(table.name, create: true) else {
            preconditionFailure("mdb_dbi_open with MDB_CREATE gave no database")
        }
        databases[table] = database
        return database
    }

    /// Commits, and returns the open databases.
    ///
    /// On return everything is on the disk, except for a replica's meta page, which the next sync writes.
    private consuming func commit() throws(LMDBError) -> [Table: Database] {
        let databases = databases
        FaultPoint.reach(.commitBefore)
        try lmdb.commit()
        FaultPoint.reach(.commitAfter)
        return databases
    }
}

/// A checkpoint that a background thread writes while transactions continue.
final class BackgroundCheckpoint: Sendable {
    /// The number of the last journal record that the checkpoint includes.
    let lastRecord: UInt64
    private let result = Lock<Result<Void, Checkpoint.Failure>?>(nil)
    private let finished = DispatchSemaphore(value: 0)

    /// Starts a thread that writes `memtable`, which includes the journal records up to `record`, to the data file.
    ///
    /// `last` is the LMDB transaction number of the previous checkpoint.
    init(
        _ memtable: Memtable,
        through record: UInt64,
        after last: UInt64,
        databases: [Table: Database],
        environment: Environment,
        disk: DiskWatch
    ) throws(SystemError) {
        self.lastRecord = record
        // The thread holds the environment unowned so that it is never the one to close it: the store may have been
        // reopened by the time the thread exits.
        try startThread(name: "holdfast-save") { [result, finished, unowned environment] in
            let outcome = disk.timeCheckpoint {
                Result { () throws(Checkpoint.Failure) in
                    _ = try Checkpoint.write(memtable, after: last, databases: databases, environment: environment)
                }
            }
            result.withLock { $0 = outcome }
            finished.signal()
        }
    }

    var isFinished: Bool { result.withLock { $0 != nil } }

    /// Blocks until the checkpoint has finished, and throws if it failed; must be called only once.
    func wait() throws(Checkpoint.Failure) {
        finished.wait()
        try result.withLock { $0 }?.get()
    }
}
