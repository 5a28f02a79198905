internal import Platform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The application's dedicated database connection, to which the writer and the receiver have access one at a time.
///
/// This type contains the SQL of write-ahead replication, and hides the differences between SQLite and PostgreSQL.
final class WALConnection: Sendable {
    fileprivate enum Dialect: Sendable { case sqlite, postgres }

    private struct State: Sendable {
        /// Whether the database is SQLite or PostgreSQL.
        ///
        /// It is nil until Holdfast's tables have been checked, and again after an error, which may mean that they are
        /// gone.
        var dialect: Dialect?
        /// Whether a ROLLBACK has failed, so that a transaction may still be open.
        var needsRollback = false
        /// The index of the last log entry that the database has applied, as of the last read or commit, and the time
        /// of that observation.
        var applied: (index: UInt64, at: Int64)?
    }

    static let schema = [
        """
        CREATE TABLE IF NOT EXISTS holdfast_position (
            id SMALLINT PRIMARY KEY, deployment BIGINT NOT NULL, log BIGINT NOT NULL, log_index BIGINT NOT NULL,
            tag BIGINT NOT NULL
        )
        """,
        RequestTable.schema,
    ]
    private static let cursorColumn = "CAST(deployment AS TEXT) || ' ' || log || ' ' || log_index || ' ' || tag"
    /// How often ``wait(for:atMost:)`` reads the applied index again, in order to notice the commits of other
    /// processes.
    private static let pollMilliseconds: Int64 = 20
    /// How long ``wait(for:atMost:)`` may trust the cached applied index; it expires because the database may have been
    /// restored.
    private static let trustMilliseconds: Int64 = 1000

    let region: RegionID
    fileprivate let query: RegionService.Query
    fileprivate let change: ReplicatedDatabase.Change
    /// A FIFO lock on the connection, so that a busy writer cannot starve the delivery of queued entries.
    private let turn = AsyncSemaphore(1)
    private let state = Lock(State())
    private let advanced = QueueSignal()

    init(_ region: RegionID, _ query: @escaping RegionService.Query, _ change: @escaping ReplicatedDatabase.Change) {
        (self.region, self.query, self.change) = (region, query, change)
    }

    /// Reads which log the database follows and how far it has applied it, without locking that row.
    func read() async throws -> DatabaseCursor {
        try await turn.with {
            _ = try await prepare()
            let cursor = try await cursor(from: "SELECT \(Self.cursorColumn) FROM holdfast_position WHERE id = 1")
            publish(cursor)
            return cursor
        }
    }

    /// Runs `body` in a transaction that has locked the database's position row (R1); commits unless `body` throws.
    func transaction<Value>(_ body: (inout WALTransaction) async throws -> Value) async throws -> Value {
        try await turn.with {
            let dialect = try await prepare()
            do {
                _ = try await query("BEGIN")
                // An upsert as the first statement takes the row lock in PostgreSQL, and the write lock in SQLite.
                let start = try await cursor(
                    from: """
                        INSERT INTO holdfast_position (id, deployment, log, log_index, tag) VALUES (1, 0, 0, 0, 0)
                        ON CONFLICT (id) DO UPDATE SET id = 1 RETURNING \(Self.cursorColumn)
                        """
                )
                var transaction = WALTransaction(connection: self, dialect: dialect, cursor: start)
                let value = try await body(&transaction)
                if transaction.cursor != start { try await store(transaction.cursor) }
                _ = try await query("COMMIT")
                publish(transaction.cursor)
                return value
            } catch {
                let isRolledBack = await rollBack()
                state.withLock { $0.needsRollback = !isRolledBack }
                throw error
            }
        }
    }

    /// Waits until the database has applied the log up to an index; returns the index that it has reached by then.
    func wait(for index: UInt64, atMost milliseconds: Int64) async throws -> UInt64 {
        let start = System.elapsedMilliseconds
        while true {
            let version = advanced.version(of: nil)
            let (known, now) = (state.withLock { $0.applied }, System.elapsedMilliseconds)
            var applied = known?.index ?? 0
            // Concurrent waiters share the cached applied index, so that their polling does not compete with the writer
            // for the connection.
            let ageMax = applied >= index ? Self.trustMilliseconds : Self.pollMilliseconds
            let left = max(0, milliseconds) - (now - start)
            if known.map({ now - $0.at >= ageMax }) ?? true {
                if applied < index { state.withLock { $0.applied?.at = now } }
                applied = try await readIndex(within: max(left, Self.pollMilliseconds)) ?? 0
            }
            guard applied < index, left > 0, !Task.isCancelled else { return applied }
            await advanced.wait(for: nil, after: version, atMost: min(left, Self.pollMilliseconds))
        }
    }

    /// Reads the index of the last log entry that the database has applied; nil after a timeout or a cancellation.
    ///
    /// The timeout is needed because the writer holds the connection for as long as it waits for the store.
    private func readIndex(within milliseconds: Int64) async throws -> UInt64? {
        do {
            return try await SystemTime().run(within: min(milliseconds, 60_000)) {
                try await self.read().position.index
            }
        } catch is CancellationError {
            return nil
        }
    }

    private func publish(_ cursor: DatabaseCursor) {
        let (index, now) = (cursor.position.index, System.elapsedMilliseconds)
        let before = state.withLock { exchange(&$0.applied, with: (index, now)) }
        if before?.index != index { advanced.wakeAll() }
    }

    /// Rolls back in a separate task, because a driver may reject statements from a cancelled one.
    private func rollBack() async -> Bool { await Task { [query] in (try? await query("ROLLBACK")) != nil }.value }

    // MARK: The tables

    private func prepare() async throws -> Dialect {
        let known = state.withLock { $0 }
        if known.needsRollback {
            // Retry the ROLLBACK that failed earlier. Ignore an error: it is expected if the database has rolled back
            // by itself, or the connection is new.
            _ = await rollBack()
            state.withLock { $0.needsRollback = false }
        }
        if let dialect = known.dialect { return dialect }
        let dialect: Dialect = try await query("SELECT CAST(1 = 1 AS TEXT)") == ["true"] ? .postgres : .sqlite
        // Create a table only if it is missing, because even CREATE TABLE IF NOT EXISTS needs a privilege that the
        // service may lack.
        for (table, statement) in zip(["holdfast_position", "holdfast_requests"], Self.schema) {
            if try await !hasTable(table, dialect) { _ = try await query(statement) }
        }
        if try await hasTable("holdfast_outbox", dialect),
            try await !query("SELECT 'x' FROM holdfast_outbox LIMIT 1").isEmpty
        {
            throw HoldfastError.outboxNotEmpty
        }
        state.withLock { $0.dialect = dialect }
        return dialect
    }

    private func hasTable(_ name: String, _ dialect: Dialect) async throws -> Bool {
        let condition =
            switch dialect {
            case .sqlite: "FROM sqlite_master WHERE name = '\(name)'"
            case .postgres: "WHERE to_regclass('\(name)') IS NOT NULL"
            }
        return try await !query("SELECT 'x' \(condition)").isEmpty
    }

    private func cursor(from statement: String) async throws -> DatabaseCursor {
        do {
            guard let row = try await query(statement).first else { return DatabaseCursor() }
            let numbers = row.split(separator: " ").compactMap { Int64($0) }.map { UInt64(bitPattern: $0) }
            guard numbers.count == 4, numbers[2] <= Int64.max else { throw HoldfastError.cursorRow(row) }
            let position = WALPosition(index: numbers[2], tag: numbers[3])
            return DatabaseCursor(deployment: numbers[0], log: numbers[1], position: position)
        } catch {
            state.withLock { ($0.dialect, $0.applied) = (nil, nil) }
            throw error
        }
    }

    private func store(_ cursor: DatabaseCursor) async throws {
        let values = [cursor.deployment, cursor.log, cursor.position.index, cursor.position.tag]
            .map { String(Int64(bitPattern: $0)) }.joined(separator: ", ")
        _ = try await query("UPDATE holdfast_position SET (deployment, log, log_index, tag) = (\(values)) WHERE id = 1")
    }
}

/// An open transaction of a ``WALConnection``.
struct WALTransaction {
    /// The error for a failed write that aborted the whole transaction, as SQLite's `RAISE(ROLLBACK)` does.
    struct Aborted: Error, CustomStringConvertible {
        let entry: WALEntry
        let cause: any Error

        var description: String { "\(cause)" }
    }

    fileprivate let connection: WALConnection
    fileprivate let dialect: WALConnection.Dialect
    /// The database's log ID and applied position, which the transaction advances and stores when it commits.
    var cursor: DatabaseCursor

    /// Finds a table that violates a deferred foreign key; SQLite has no statement that checks only the changed rows.
    private static let sqliteViolation = """
        SELECT candidate.name FROM (
            SELECT name FROM sqlite_master
            WHERE type = 'table' AND sql LIKE '%DEFERRED%' AND (SELECT foreign_keys FROM pragma_foreign_keys)
        ) AS candidate
        WHERE EXISTS (SELECT 1 FROM pragma_foreign_key_check(candidate.name)) LIMIT 1
        """

    /// Applies a log entry with the application's function in a savepoint, and on success advances the cursor to it.
    ///
    /// Deferred constraints are checked here, because an entry that the store has accepted must be able to commit. All
    /// regions check them after each entry, so the result does not depend on how entries are grouped into transactions.
    ///
    /// - Returns: The error of the function or of a constraint, after its changes were undone; nil on success.
    mutating func apply(_ entry: WALEntry) async throws -> (any Error)? {
        let query = connection.query
        _ = try await query("SAVEPOINT holdfast_write")
        var refusal: (any Error)?
        do {
            if dialect == .postgres { _ = try await query("SET CONSTRAINTS ALL DEFERRED") }
            try await connection.change(entry.write)
            if dialect == .postgres {
                _ = try await query("SET CONSTRAINTS ALL IMMEDIATE")
            } else if let table = try await query(Self.sqliteViolation).first {
                throw DeferredConstraintViolation(table: table)
            }
            cursor.position = entry.position
        } catch {
            guard (try? await query("ROLLBACK TO SAVEPOINT holdfast_write")) != nil else {
                throw Aborted(entry: entry, cause: error)
            }
            refusal = error
        }
        _ = try await query("RELEASE SAVEPOINT holdfast_write")
        return refusal
    }

    /// Returns the IDs, as bytes, of those requests that this database has already applied.
    func known(among requests: [String]) async throws -> Set<[UInt8]> {
        var rows: [String] = []
        for statement in RequestTable.lookups(requests) { rows += try await connection.query(statement) }
        return Set(rows.compactMap(RequestTable.bytes))
    }

    /// Records the request IDs of applied entries in the deduplication table.
    func record(_ entries: [WALEntry]) async throws {
        for statement in RequestTable.claims(entries.map(\.write.clock)) { _ = try await connection.query(statement) }
    }
}
