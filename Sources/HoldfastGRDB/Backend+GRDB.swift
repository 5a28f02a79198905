#if GRDB
public import GRDB
public import Holdfast
private import HoldfastPlatform

extension ReplicatedDatabase.Backend {
    /// Opens a dedicated connection to a SQLite database, and creates the file if it is missing.
    ///
    /// The connection uses SQLite's WAL mode and syncs every commit. Unless you set a `busyMode`, it waits ten seconds
    /// for a lock. Serve reads from a `DatabasePool` or `DatabaseQueue` of your own.
    ///
    /// ```swift
    /// let backend = try ReplicatedDatabase.Backend.grdb(path: path) { db, write in try shop.apply(write, in: db) }
    /// ```
    ///
    /// - Parameters:
    ///   - path: The path of the database file.
    ///   - configuration: Your other settings, such as functions and collations.
    ///   - apply: Applies a write inside Holdfast's transaction, and returns its result, if it has one.
    /// - Returns: The backend for a `ReplicatedDatabase`.
    /// - Throws: GRDB's `DatabaseError` if the database cannot be opened.
    public static func grdb(
        path: String,
        configuration: Configuration = Configuration(),
        apply: @escaping @Sendable (_ db: Database, _ write: OutstandingWrite) throws -> [UInt8]?
    ) throws -> Self {
        var configuration = configuration
        // Holdfast sends BEGIN and COMMIT in separate accesses, for which GRDB would otherwise end the process.
        configuration.allowsUnsafeTransactions = true
        configuration.journalMode = .wal
        if case .immediateError = configuration.busyMode { configuration.busyMode = .timeout(10) }
        let queue = try DatabaseQueue(path: path, configuration: configuration)
        // GRDB's WAL mode lowers this setting, with which a power failure could undo confirmed commits.
        try queue.writeWithoutTransaction { try $0.execute(sql: "PRAGMA synchronous = FULL") }
        var backend = Self(
            connection: { sql in
                try await queue.writeWithoutTransaction { db in
                    // GRDB notices neither the rollback of a migration nor a migration by another process. This also
                    // discards the cached statements, which Holdfast repeats only within one transaction.
                    if sql == "BEGIN" { db.clearSchemaCache() }
                    return try String.fetchAll(db.cachedStatement(sql: sql))
                }
            },
            apply: { write in
                try await queue.writeWithoutTransaction { db in
                    try db.clearSchemaCacheAfterMigration()
                    return try apply(db, write)
                }
            }
        )
        // The queue is never idle during a batch, so all other work on a serial target queue would wait for its end.
        if configuration.targetQueue == nil, configuration.writeTargetQueue == nil {
            backend.executor = ClosureExecutor { job in queue.asyncWriteWithoutTransaction { _ in job() } }
        }
        backend.causeByCode = { ($0 as? DatabaseError)?.cause }
        backend.isTransient = { ($0 as? DatabaseError)?.cause.isTransient }
        #if canImport(GRDBSQLite)
        backend.hasDeferredViolations = { try await queue.writeWithoutTransaction { try $0.hasDeferredViolations() } }
        #endif
        return backend
    }
}

extension DatabaseError {
    fileprivate var cause: ErrorCause {
        switch extendedResultCode {
        // FTS5 also reports this code for an invalid deletion from an intact index, so it must not mark a region.
        case .SQLITE_CORRUPT_VTAB: .failure
        case .SQLITE_CORRUPT, .SQLITE_NOTADB: .corruption
        case .SQLITE_ABORT, .SQLITE_BUSY, .SQLITE_INTERRUPT, .SQLITE_LOCKED, .SQLITE_PROTOCOL, .SQLITE_SCHEMA:
            .contention
        case .SQLITE_CANTOPEN, .SQLITE_FULL, .SQLITE_IOERR, .SQLITE_NOMEM, .SQLITE_PERM, .SQLITE_READONLY: .failure
        default: .write
        }
    }
}

extension Database {
    /// Clears GRDB's cached schema if the previous write ran a migration, which a savepoint may have rolled back.
    ///
    /// Clearing it for every write would make each one read the schema and compile its statements again. GRDB discards
    /// its cached statements whenever it runs a migration, so one that has lost its argument shows that.
    fileprivate func clearSchemaCacheAfterMigration() throws {
        let sentinel = "SELECT ? AS holdfast_schema"
        guard try cachedStatement(sql: sentinel).arguments.isEmpty else { return }
        clearSchemaCache()
        try cachedStatement(sql: sentinel).setArguments([1])
    }
}
#endif  // GRDB
