private import Glibc
internal import HoldfastLMDB
private import HoldfastPages
internal import HoldfastPlatform
private import Logging
internal import ReplayFormat
internal import ReplayStore

/// An open ledger, together with the lock on its directory.
struct OpenLedger: Sendable {
    var core: LedgerCore
    let directory: StoreDirectory

    private static let ledgerFileNames: Set<String> = [
        "LOCK", LedgerCore.dataFileName, LedgerCore.dataFileName + "-lock",
    ]

    /// Creates a ledger in an empty or missing directory.
    static func create(at path: String, mapSizeBytes: Int) throws(HoldfastError) -> OpenLedger {
        try DataFile.checkLibrary()
        if !FileSystem.exists(path) {
            try system { () throws(SystemError) in try FileSystem.makeDirectory(path) }
        }
        let directory = try lockDirectory(path)
        let names = try system { () throws(SystemError) in try FileSystem.occupants(of: path) }
        guard names.allSatisfy(ledgerFileNames.contains) else {
            throw HoldfastError(
                code: .alreadyExists,
                message: "The directory '\(path)' is not empty. Choose a new one."
            )
        }
        let hasDataFile = FileSystem.exists(path + "/" + LedgerCore.dataFileName)
        guard hasDataFile || !directory.hadStore else {
            throw HoldfastError(
                code: .damaged,
                message:
                    "The ledger in '\(path)' has lost its file \(LedgerCore.dataFileName). Search for the file, or "
                    + "for a missing mount. To start with a new ledger, choose another directory."
            )
        }
        FileSystem.disableCopyOnWrite(in: path)
        let (environment, file) = try openEnvironment(path, directory, mapSizeBytes)
        // LMDB has written two empty meta pages. Sync them before any other page is written, so that an interrupted
        // creation can be distinguished from a damaged ledger: see ``DataFile/isUninitialised(_:)``.
        try system { () throws(SystemError) in try file.sync() }
        let lmdb = try engine { () throws(LMDBError) in try environment.beginWrite() }
        guard try openTables(lmdb) == nil else {
            throw HoldfastError(code: .alreadyExists, message: "There is a ledger at '\(path)' already. Open it.")
        }
        do throws(HoldfastError) {
            let core = try createTables(lmdb, environment, file)
            try system { () throws(SystemError) in try FileSystem.syncDirectory(path) }
            try system { () throws(SystemError) in try FileSystem.syncDirectoryEntry(of: path) }
            try directory.recordStoreExists()
            return OpenLedger(core: core, directory: directory)
        } catch {
            // Creation failed: remove the file, even if the commit succeeded.
            try? FileSystem.remove(path + "/" + LedgerCore.dataFileName)
            throw error
        }
    }

    /// Opens the ledger in a directory.
    static func open(
        at path: String,
        mapSizeBytes: Int,
        limits: AppliedSet.Limits
    ) throws(HoldfastError) -> OpenLedger {
        let data = path + "/" + LedgerCore.dataFileName
        guard FileSystem.exists(data) else {
            let hasLockFile = FileSystem.exists(path + "/LOCK")
            throw HoldfastError(
                code: .notFound,
                message: hasLockFile
                    ? "'\(data)' is missing, but the LOCK file shows that the directory has been used. Do not "
                        + "create a new ledger: it would apply every write again. Search for the file, or for a "
                        + "missing mount."
                    : "There is no ledger here: '\(data)' does not exist. Call 'create' to make one."
            )
        }
        let directory = try lockDirectory(path)
        let (environment, file) = try openEnvironment(path, directory, mapSizeBytes)
        let lmdb = try engine { () throws(LMDBError) in try environment.beginWrite() }
        guard let tables = try self.openTables(lmdb) else {
            throw HoldfastError(
                code: .notFound,
                message: "There is no ledger here: its creation in '\(path)' was interrupted. Call 'create' again."
            )
        }
        let epoch = try readEpoch(lmdb, tables)
        let last = lmdb.number - 1
        // Commit, because an abort would close the tables that this transaction has opened. Nothing is written.
        do throws(LMDBError) {
            try lmdb.commit()
        } catch {
            throw HoldfastError(error)
        }
        let core = try LedgerCore(environment, file, tables, epoch: epoch, last: last, limits: limits)
        try directory.recordStoreExists()
        return OpenLedger(core: core, directory: directory)
    }

    /// Locks the directory; warnings go to the default logger of a store.
    private static func lockDirectory(_ path: String) throws(HoldfastError) -> StoreDirectory {
        try StoreDirectory.lock(path, data: LedgerCore.dataFileName) { StoreOptions.standard.logger.notice("\($0)") }
    }

    private static func openEnvironment(
        _ path: String,
        _ directory: StoreDirectory,
        _ mapSizeBytes: Int
    ) throws(HoldfastError) -> (Environment, File) {
        let data = path + "/" + LedgerCore.dataFileName
        try directory.lockDataFile(data)
        let file = try system { () throws(SystemError) in try File(regular: data, O_RDWR) }
        if try DataFile.isUninitialised(file) {
            try system { () throws(SystemError) in try file.truncate(to: 0) }
        } else {
            do throws(HoldfastError) {
                try directory.verify(data)
            } catch {
                throw HoldfastError(
                    code: .damaged,
                    message:
                        "The file '\(data)' cannot be opened: one of its pages is damaged, or its end is missing. "
                        + "Nothing was touched. " + HoldfastError.ledgerAdvice
                )
            }
        }
        guard !FileSystem.isLink(data + "-lock") else { throw .symbolicLink(beside: data + "-lock") }
        try system { () throws(SystemError) in
            try StoreDirectory.makeLockFile(data + "-lock", beside: data)
        }
        let environment = try engine { () throws(LMDBError) in
            try Environment(
                path: data,
                isDirectory: false,
                access: .readWrite,
                mapSizeBytes: mapSizeBytes,
                databasesMax: LedgerTable.allCases.count,
                readersMax: StoreLimits.readersMax
            )
        }
        try engine { () throws(LMDBError) in _ = try environment.clearStaleReaders() }
        return (environment, file)
    }

    private static func createTables(
        _ began: consuming Transaction,
        _ environment: Environment,
        _ file: File
    ) throws(HoldfastError) -> LedgerCore {
        var lmdb = began
        guard let ledger = try openTable(.ledger, lmdb, create: true),
            let applied = try openTable(.applied, lmdb, create: true),
            let state = try openTable(.state, lmdb, create: true)
        else { preconditionFailure("a table that is to be made is there") }
        let tables = LedgerTables(ledger: ledger, applied: applied, state: state)
        let value = Row.seal(LedgerRow.format(), key: LedgerRow.formatKey, in: LedgerTable.ledger)
        let last = lmdb.number
        do throws(LMDBError) {
            try lmdb.put(LedgerRow.formatKey, value.span, in: tables.ledger)
            try lmdb.commit()
        } catch {
            throw HoldfastError(error)
        }
        let limits = AppliedSet.Limits()
        return try LedgerCore(environment, file, tables, epoch: FencingEpoch(), last: last, limits: limits)
    }

    private static func openTable(
        _ table: LedgerTable,
        _ lmdb: borrowing Transaction,
        create: Bool = false
    ) throws(HoldfastError) -> Database? {
        try engine { () throws(LMDBError) in try lmdb.database(table.rawValue, create: create) }
    }

    /// Opens the ledger's three LMDB tables; nil if the creation of the ledger has not been committed.
    private static func openTables(_ lmdb: borrowing Transaction) throws(HoldfastError) -> LedgerTables? {
        guard let ledger = try openTable(.ledger, lmdb) else { return nil }
        try checkFormat(lmdb, ledger)
        guard let applied = try openTable(.applied, lmdb), let state = try openTable(.state, lmdb) else {
            throw .damagedLedgerRow("A table", FormatError("it is missing"))
        }
        return LedgerTables(ledger: ledger, applied: applied, state: state)
    }

    /// Refuses a newer format before anything else is read, because the other rows may have changed with it.
    private static func checkFormat(_ lmdb: borrowing Transaction, _ ledger: Database) throws(HoldfastError) {
        guard let fields = try readRow(LedgerRow.formatKey, lmdb, ledger) else {
            throw .damagedLedgerRow("The row 'format'", FormatError("it is missing"))
        }
        let version = try decodingLedger("The row 'format'") { () throws(FormatError) in
            try LedgerRow.format(decoding: fields.span)
        }
        guard version <= LedgerRow.currentVersion else {
            throw HoldfastError(
                code: .formatTooNew,
                message: "The ledger has format \(version); this version of Holdfast supports format "
                    + "\(LedgerRow.currentVersion). Nothing was changed. Upgrade Holdfast."
            )
        }
    }

    private static func readEpoch(
        _ lmdb: borrowing Transaction,
        _ tables: LedgerTables
    ) throws(HoldfastError) -> FencingEpoch {
        guard let fields = try readRow(LedgerRow.epochKey, lmdb, tables.ledger) else { return FencingEpoch() }
        return try decodingLedger("The row 'epoch'") { () throws(FormatError) in
            FencingEpoch(highest: try Key.number(from: fields.span))
        }
    }

    private static func readRow(
        _ key: [UInt8],
        _ lmdb: borrowing Transaction,
        _ ledger: Database
    ) throws(HoldfastError) -> [UInt8]? {
        guard let value = try engine({ () throws(LMDBError) in try lmdb.value(of: key, in: ledger) }) else {
            return nil
        }
        return try decodingLedger("The row '\(String(decoding: key, as: UTF8.self))'") { () throws(FormatError) in
            try Row.open(value.span, key: key, in: LedgerTable.ledger)
        }
    }
}
