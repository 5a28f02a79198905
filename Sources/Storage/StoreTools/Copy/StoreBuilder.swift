private import Glibc
private import HoldfastBytes
internal import HoldfastLMDB
internal import HoldfastPlatform
package import ReplayFormat
package import ReplayStore

/// Bulk-loads blocks and rows into a new data file, for compaction, backup, restore, load and recovery.
///
/// The first transaction marks the file as incomplete, so that it cannot be opened as a store after a crash.
/// ``finish(_:_:)`` syncs the contents, the caller verifies them, and only then does ``complete()`` remove the mark.
package final class StoreBuilder {
    private let path: String
    private let file: String
    private let environment: Environment
    /// The new store's directory; nil for a file in an existing store.
    private let destination: StoreDestination?
    private var databases: [Table: Database] = [:]
    private var batch: [(table: Table, key: [UInt8], value: [UInt8])] = []
    private var batchBytes = 0
    private var lastKeys: [Table: [UInt8]] = [:]
    private let mistake: Mistake?

    /// A fault-injection hook for tests: it alters a value before it is written, or returns nil to omit the row.
    package typealias Mistake = @Sendable (_ table: Table, _ key: [UInt8], _ value: [UInt8]) -> [UInt8]?

    /// The fault that every builder in the current task injects, so that tests can show that verification detects it.
    @TaskLocal package static var mistake: Mistake?

    /// The maximum number of bytes per transaction, because LMDB keeps a transaction's dirty pages in memory.
    private static let batchBytesMax = 4 << 20

    /// Starts a new store at `path`, or the new file `file` in the directory of a store that the caller has locked.
    ///
    /// For a new store, the directory must be empty or not exist yet; it stays locked until the store is complete. If
    /// the store is never completed, its files are removed when the builder is released.
    package init(_ path: String, file: String = DataFile.name) throws(HoldfastError) {
        self.path = path
        self.file = file
        mistake = Self.mistake
        let isNew = file == DataFile.name
        do throws(HoldfastError) {
            destination = isNew ? try StoreDestination(path) : nil
            if let destination {
                try destination.createDataFile()
            } else {
                try StoreDestination.makeFile(path + "/" + file)
            }
            environment = try engine { () throws(LMDBError) in
                try Environment(
                    path: isNew ? path : path + "/" + file,
                    isDirectory: isNew,
                    access: .bulk,
                    mapSizeBytes: StoreLimits.mapSizeBytes,
                    databasesMax: StoreLimits.databasesMax,
                    readersMax: StoreLimits.readersMax
                )
            }
        } catch {
            throw Self.explainingDiskFull(error, at: path)
        }
        try put([1], key: Key.text(Superblock.Name.incomplete.rawValue), in: .superblock)
        try flush()
        try engine { () throws(LMDBError) in try locateMap() }
        FaultPoint.reach(.buildBegin)
    }

    /// Reads one row, from whose address the environment learns which mapping to release as the file grows.
    private func locateMap() throws(LMDBError) {
        guard let database = databases[.superblock] else { return }
        let transaction = try environment.beginRead()
        var cursor = try transaction.cursor(database)
        if try cursor.first() { transaction.noteStreamed(cursor) }
    }

    /// Adds a row with a checksum over its fields.
    package func put(_ fields: [UInt8], key: [UInt8], in table: Table) throws(HoldfastError) {
        try putRaw(Row.seal(fields, key: key, in: table), key: key, in: table)
    }

    /// Adds a value that already has its checksum, such as a block or a row in its stored form.
    package func putRaw(_ value: [UInt8], key: [UInt8], in table: Table) throws(HoldfastError) {
        let put = if let mistake { mistake(table, key, value) } else { value as [UInt8]? }
        guard let value = put else { return }
        batch.append((table, key, value))
        batchBytes += key.count + value.count + 16
        if batchBytes > Self.batchBytesMax { try flush() }
    }

    /// Creates a table, which can stay empty.
    package func createTable(_ table: Table) throws(HoldfastError) {
        try transact { (transaction) throws(LMDBError) in _ = try self.database(table, transaction) }
    }

    private func database(_ table: Table, _ transaction: borrowing Transaction) throws(LMDBError) -> Database {
        if let database = databases[table] { return database }
        guard let database = try transaction.database(table.name, create: true) else {
            preconditionFailure("mdb_dbi_open with MDB_CREATE gave no database")
        }
        databases[table] = database
        return database
    }

    /// Deletes a row or block that was added earlier.
    package func delete(_ key: [UInt8], in table: Table) throws(HoldfastError) {
        try flush()
        try transact { (transaction) throws(LMDBError) in
            try transaction.delete(key, in: try self.database(table, transaction))
        }
    }

    /// Replaces rows that were added before.
    package func replace(_ rows: [(table: Table, key: [UInt8], fields: [UInt8])]) throws(HoldfastError) {
        for row in rows { try put(row.fields, key: row.key, in: row.table) }
        try flush()
    }

    private func flush() throws(HoldfastError) {
        let pairs = batch
        batch = []
        batchBytes = 0
        try transact { (transaction) throws(LMDBError) in
            for pair in pairs {
                let database = try self.database(pair.table, transaction)
                // Each transaction reads the last pages of the previous one, which would otherwise stay resident.
                transaction.noteStreamed(bytes: pair.value.count)
                // Appending fills the pages completely; keys that are out of order are inserted instead.
                guard self.lastKeys[pair.table].map({ $0.lexicographicallyPrecedes(pair.key) }) ?? true else {
                    try transaction.put(pair.key, pair.value.span, in: database)
                    continue
                }
                self.lastKeys[pair.table] = pair.key
                try transaction.append(pair.key, size: pair.value.count, in: database) {
                    $0.append(copying: pair.value.span)
                }
            }
        }
        FaultPoint.reach(.buildFlush)
    }

    private func transact(_ body: (inout Transaction) throws(LMDBError) -> Void) throws(HoldfastError) {
        do throws(LMDBError) {
            var transaction = try environment.beginWrite()
            try body(&transaction)
            try transaction.commit()
        } catch {
            throw Self.explainingDiskFull(HoldfastError(error), at: path)
        }
    }

    private static func explainingDiskFull(_ error: HoldfastError, at path: String) -> HoldfastError {
        error.at(path).rewordingDiskFull(
            in: path,
            "The new store does not fit. The incomplete store has been removed. Free space, or "
                + "choose another disk."
        )
    }

    /// Adds the superblock and the retained changes, and syncs the file.
    ///
    /// On return, the contents are durable, and can be verified before ``complete()``.
    package func writeSuperblock(_ superblock: Superblock, _ kept: RetainedChanges) throws(HoldfastError) {
        for table in [Table.superblock, .regions, .controller, .history, .lost, .dictionaries, .raft] {
            try createTable(table)
        }
        var superblock = superblock
        superblock.isIncomplete = false
        for (name, fields) in superblock.encoded() { try put(fields, key: Key.text(name.rawValue), in: .superblock) }
        for (key, fields) in kept.rows { try put(fields, key: key, in: .superblock) }
        try flush()
        FaultPoint.reach(.buildFinish)
        try sync()
    }

    /// Removes the mark that flags the store as incomplete.
    ///
    /// On return, the file and its directory entry are durable, and the store can be opened.
    package func complete() throws(HoldfastError) {
        try engine { () throws(LMDBError) in try environment.syncEachCommit() }
        let key = Key.text(Superblock.Name.incomplete.rawValue)
        try transact { (transaction) throws(LMDBError) in
            try transaction.delete(key, in: try self.database(.superblock, transaction))
        }
        FaultPoint.reach(.buildComplete)
        // Commit again, so that both of LMDB's meta pages refer to a complete store. A process that still reads the
        // replaced file can cause LMDB to use the older of the two.
        try transact { (transaction) throws(LMDBError) in
            let database = try self.database(.superblock, transaction)
            let format = Key.text(Superblock.Name.format.rawValue)
            if let value = try transaction.value(of: format, in: database) {
                try transaction.put(format, value.span, in: database)
            }
        }
        FaultPoint.reach(.buildCompleteAgain)
        try sync()
        try system { () throws(SystemError) in try FileSystem.syncDirectory(self.path) }
        try system { () throws(SystemError) in try FileSystem.syncDirectoryEntry(of: self.path) }
        FaultPoint.reach(.buildNamesSync)
        try destination?.release()
    }

    private func sync() throws(HoldfastError) {
        do throws(HoldfastError) {
            try syncAll()
        } catch {
            throw Self.explainingDiskFull(error, at: path)
        }
    }

    private func syncAll() throws(HoldfastError) {
        // LMDB does not write pages that a transaction allocated and then freed, so extend the file to cover them.
        let wanted = try engine { () throws(LMDBError) in try environment.usedBytes() }
        try system { () throws(SystemError) in
            let data = try File(self.path + "/" + self.file, O_RDWR)
            if try data.size() < wanted { try data.truncate(to: wanted) }
        }
        FaultPoint.reach(.buildLengthen)
        try engine { () throws(LMDBError) in try environment.sync() }
        FaultPoint.reach(.buildSync)
        // In some modes, LMDB's sync does not cover the file's size, so sync the whole file.
        try system { () throws(SystemError) in try File(self.path + "/" + self.file, O_RDWR).sync() }
        FaultPoint.reach(.buildFileSync)
    }
}
