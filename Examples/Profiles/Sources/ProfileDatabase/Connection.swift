import CPQ
import CSQLite
import Foundation

/// The error of a statement.
public struct DatabaseError: Error, CustomStringConvertible {
    /// The database's message.
    public let description: String
    /// Whether the same statement may succeed later, as after a deadlock, a timeout or a lost connection.
    public var isTransient = false
}

/// One connection to SQLite or PostgreSQL.
///
/// The C libraries block, so their calls run on a dedicated queue. `@unchecked`, because only that queue uses them.
public final class Connection: TaskExecutor, @unchecked Sendable {
    private let queue = DispatchQueue(label: "database")
    private let isOnQueue = DispatchSpecificKey<Bool>()
    private var sqlite: OpaquePointer?
    private var statements = StatementCache()
    private var postgres: OpaquePointer?

    /// Connects to PostgreSQL if `place` is a connection string that begins with `host=`, and opens a file otherwise.
    public init(_ place: String) throws {
        queue.setSpecific(key: isOnQueue, value: true)
        if place.hasPrefix("host=") {
            // Without a lock timeout, one write that waits for a lock would hold up all others indefinitely.
            postgres = PQconnectdb(place + " options='-c client_min_messages=error -c lock_timeout=2s'")
            guard PQstatus(postgres) == CONNECTION_OK else { throw failure(of: nil) }
        } else {
            guard sqlite3_open(place, &sqlite) == SQLITE_OK else { throw failure }
            sqlite3_busy_timeout(sqlite, 10_000)
            for setting in ["journal_mode = WAL", "synchronous = FULL", "foreign_keys = ON"] {
                _ = try runOnSQLite("PRAGMA \(setting)", [])
            }
        }
    }

    deinit {
        statements.removeAll()
        sqlite3_close(sqlite)
        PQfinish(postgres)
    }

    /// Runs a statement with the parameters `$1`, `$2` and so on, and returns the first column of its rows.
    @discardableResult
    public func run(_ sql: String, _ values: String...) async throws -> [String] {
        // Both libraries would silently cut a value at its first NUL.
        guard !values.contains(where: { $0.utf8.contains(0) }) else {
            throw DatabaseError(description: "NUL in a value")
        }
        return try await onQueue { [self] in
            try postgres == nil ? runOnSQLite(sql, values) : runOnPostgres(sql, values)
        }
    }

    /// Whether SQLite's open transaction has unresolved foreign keys.
    public func hasDeferredViolations() async throws -> Bool {
        try await onQueue { [self] in
            var current: Int32 = 0
            var highest: Int32 = 0
            if let sqlite { sqlite3_db_status(sqlite, SQLITE_DBSTATUS_DEFERRED_FKS, &current, &highest, 0) }
            return current != 0
        }
    }

    /// Runs a part of a task on the connection's queue, so that its statements need no switch of threads.
    public func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        queue.async { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }

    private func onQueue<Value: Sendable>(_ work: @escaping @Sendable () throws -> Value) async throws -> Value {
        if DispatchQueue.getSpecific(key: isOnQueue) == true { return try work() }
        return try await withCheckedThrowingContinuation { continuation in
            queue.async { continuation.resume(with: Result(catching: work)) }
        }
    }

    private var failure: DatabaseError {
        let rejections = [SQLITE_CONSTRAINT, SQLITE_ERROR, SQLITE_MISMATCH, SQLITE_TOOBIG]
        let isTransient = !rejections.contains(sqlite3_errcode(sqlite))
        return DatabaseError(description: String(cString: sqlite3_errmsg(sqlite)), isTransient: isTransient)
    }

    private func failure(of result: OpaquePointer?) -> DatabaseError {
        // An error without a SQLSTATE is one of the connection, whose class is 08.
        let state = PQresultErrorField(result, Int32(UInt8(ascii: "C"))).map { String(cString: $0) } ?? "08"
        let isTransient = ["08", "25006", "40", "53", "55P03", "57", "58"].contains(where: state.hasPrefix)
        return DatabaseError(description: String(cString: PQerrorMessage(postgres)), isTransient: isTransient)
    }

    private func runOnPostgres(_ sql: String, _ values: [String]) throws -> [String] {
        // A statement has already failed if the status is bad, so no transaction is lost silently.
        if PQstatus(postgres) == CONNECTION_BAD { PQreset(postgres) }
        let copies = values.map { strdup($0) }
        let result = PQexecParams(
            postgres,
            sql,
            Int32(values.count),
            nil,
            copies.map { UnsafePointer($0) },
            nil,
            nil,
            0
        )
        defer {
            PQclear(result)
            for copy in copies { free(copy) }
        }
        guard [PGRES_COMMAND_OK, PGRES_TUPLES_OK].contains(PQresultStatus(result)) else { throw failure(of: result) }
        return (0..<PQntuples(result)).map { String(cString: PQgetvalue(result, $0, 0)) }
    }

    private func runOnSQLite(_ sql: String, _ values: [String]) throws -> [String] {
        var statement = statements.take(sql)
        guard statement != nil || sqlite3_prepare_v2(sqlite, sql, -1, &statement, nil) == SQLITE_OK else {
            throw failure
        }
        defer { if let statement { statements.put(statement, for: sql) } }
        let transient = unsafeBitCast(-1, to: sqlite3_destructor_type.self)
        for (number, value) in zip(1..., values) {
            sqlite3_bind_text(statement, sqlite3_bind_parameter_index(statement, "$\(number)"), value, -1, transient)
        }
        var rows: [String] = []
        while true {
            switch sqlite3_step(statement) {
            case SQLITE_ROW: rows.append(sqlite3_column_text(statement, 0).map { String(cString: $0) } ?? "")
            case SQLITE_DONE: return rows
            default: throw failure
            }
        }
    }
}
