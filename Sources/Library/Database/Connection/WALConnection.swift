internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The application's dedicated database connection, to which the writer and the receiver have access one at a time.
final class WALConnection: Sendable {
    private struct State: Sendable {
        /// Whether Holdfast's tables have been checked; false again after an error, which may mean that they are gone.
        var isPrepared = false
        var session: WALTransaction.Session?
        /// The dialect and, for SQLite, the encoding of texts; only databases with the same one can be compared.
        var engine: String?
        var hasKeyHashes = true
        /// Whether a ROLLBACK has failed, so that a transaction may still be open.
        var needsRollback = false
        /// The index of the last log entry that the database has applied, as of the last read or commit, and the age
        /// of that observation.
        var applied: (index: UInt64, age: Stopwatch)?
        var lockedCursor: DatabaseCursor?
    }

    /// Carries a result out of a transaction that is to be rolled back.
    private struct RollbackWithResult<Value: Sendable>: Error { let value: Value }

    static let schema = [
        """
        CREATE TABLE IF NOT EXISTS holdfast_position (
            id SMALLINT PRIMARY KEY, deployment BIGINT NOT NULL, log BIGINT NOT NULL, log_index BIGINT NOT NULL,
            tag BIGINT NOT NULL
        )
        """,
        WALTransaction.requestSchema, WALTransaction.resultSchema,
    ]
    private static let cursorColumn = "CAST(deployment AS TEXT) || ' ' || log || ' ' || log_index || ' ' || tag"
    /// How often ``wait(for:atMost:)`` reads the applied index again, in order to notice the commits of other
    /// processes.
    private static let pollMilliseconds: Int64 = 20
    /// How long ``wait(for:atMost:)`` may trust the cached applied index; it expires because the database may have been
    /// restored.
    private static let cacheLifetimeMilliseconds: Int64 = 1000

    let region: RegionID
    let backend: ReplicatedDatabase.Backend
    let time: any TimeSource
    let health: DatabaseHealth
    let corruption: Corruption
    /// Whether a transaction was lost while the application's function ran, and the store has not been told yet.
    let hasLostTransaction = Lock(false)
    /// Whether the database matched the log at the last delivery or probe.
    let followsLog = Lock(false)
    /// A FIFO lock on the connection, so that a busy writer cannot starve the delivery of queued entries.
    private let connectionLock = AsyncSemaphore(1)
    private let state = Lock(State())
    private let indexAdvanced = QueueSignal()

    init(_ region: RegionID, _ backend: ReplicatedDatabase.Backend, time: any TimeSource) {
        self.region = region
        self.backend = backend
        self.time = time.polling
        health = DatabaseHealth(self.time)
        corruption = Corruption(self.time)
    }

    /// The engine to announce to the store; nil if the database takes no part in the comparison of rows.
    var comparedEngine: String? { backend.comparesRows ? state.withLock { $0.engine } : nil }

    /// Whether the table of request IDs had the column `key_hash` when the tables were last checked.
    var hasKeyHashes: Bool { state.withLock { $0.hasKeyHashes } }

    /// The committed cursor while a transaction of this connection has locked it, so that it cannot change.
    var lockedCursor: DatabaseCursor? { state.withLock { $0.lockedCursor } }

    /// Runs one of Holdfast's own statements; the caller must hold the connection.
    @discardableResult
    func query(_ statement: String) async throws -> [String] {
        do {
            return try await health.withStallDetection { try await backend.connection(statement) }
        } catch {
            guard !Task.isCancelled else { throw error }
            health.markSuspect()
            state.withLock { ($0.isPrepared, $0.applied) = (false, nil) }
            if await cause(of: error) == .corruption { corruption.record(error, during: .ownStatement) }
            throw error
        }
    }

    /// Runs a statement that reads the application's tables or the catalogue; the caller must hold the connection.
    ///
    /// A table that is slow to read, locked or hidden casts no doubt on the health of the database.
    func inspect(_ statement: String) async throws -> [String] {
        do {
            return try await health.withStallDetection(isInspection: true) { try await backend.connection(statement) }
        } catch {
            if await cause(of: error) == .corruption { corruption.record(error, during: .inspection(statement)) }
            throw error
        }
    }

    /// Classifies an error.
    ///
    /// This may run a failing statement, so the caller must hold the connection and roll back.
    func cause(of error: any Error) async -> ErrorCause {
        await health.withStallDetection { await backend.cause(of: error) }
    }

    /// Reads which log the database follows and how far it has applied it, without locking that row.
    func readCursor() async throws -> DatabaseCursor {
        try await connectionLock.with {
            _ = try await prepare()
            return try await readCommittedCursor()
        }
    }

    /// The confirmation of a request that this database has applied; nil if it has not, or cannot be trusted.
    func confirmation(of request: WALRequest) async throws -> ReplicatedDatabase.Confirmation? {
        guard followsLog.withLock({ $0 }), health.failure == nil else { return nil }
        return try await connectionLock.with {
            _ = try await prepare()
            guard let found = try await known(among: [request]).values.first, found.isRepeated(by: request) else {
                return nil
            }
            // Read the index afterwards, so that it covers the request even if another process has just applied it.
            return .init(index: try await readCommittedCursor().position.index, result: found.result, isRepeated: true)
        }
    }

    /// Runs `body` in a transaction that has locked the database's position row (R1); commits unless `body` throws.
    ///
    /// If `body` changes the cursor, it must save it, and the call returns only once that commit is visible.
    func transaction<Value>(_ body: (inout WALTransaction) async throws -> Value) async throws -> Value {
        try await connectionLock.with {
            let session = try await prepare()
            do {
                var transaction = try await begin(session)
                let start = transaction.cursor
                state.withLock { $0.lockedCursor = start }
                defer { state.withLock { $0.lockedCursor = nil } }
                let value = try await body(&transaction)
                state.withLock { $0.lockedCursor = nil }
                try await query("COMMIT")
                // PostgreSQL reports no error for a COMMIT on a new connection. If another process has advanced the
                // cursor meanwhile, the database has these entries too, because they are in the log.
                if transaction.cursor != start, try await !readCommittedCursor().includes(transaction.cursor) {
                    throw WALTransaction.Lost()
                }
                health.recordCommit()
                return value
            } catch {
                let isRolledBack = await rollBack()
                state.withLock { $0.needsRollback = !isRolledBack }
                throw error
            }
        }
    }

    /// Runs `body` like ``transaction(_:)``, but rolls back afterwards.
    ///
    /// Reads use it too, because SQLite cannot commit a transaction that has met a corrupt table.
    func withRollback<Value: Sendable>(_ body: (inout WALTransaction) async throws -> Value) async throws -> Value {
        do {
            return try await transaction { throw RollbackWithResult(value: try await body(&$0)) }
        } catch let finished as RollbackWithResult<Value> {
            return finished.value
        }
    }

    private func begin(_ session: WALTransaction.Session) async throws -> WALTransaction {
        try await query("BEGIN")
        let mark = session.dialect.transactionIDExpression
        var condition = "1 = 1"
        if case .sqlite = session {
            let nonce = Int64.random(in: 1 ... .max)
            try await query(SQLiteSession.storeNonceStatement(nonce))
            condition = "\(mark) = '\(nonce)'"
        }
        // An upsert as the first access takes the row lock in PostgreSQL, and the write lock in SQLite. It changes no
        // page of SQLite, so a probe does not make a running backup start again.
        let lock = """
            INSERT INTO holdfast_position (id, deployment, log, log_index, tag) SELECT 1, 0, 0, 0, 0 WHERE \(condition)
            ON CONFLICT (id) DO UPDATE SET tag = holdfast_position.tag
            RETURNING \(session.dialect.joined(Self.cursorColumn, mark))
            """
        guard let fields = try await query(lock).first.map(SQLDialect.fields), fields.count == 2 else {
            throw WALTransaction.Lost()
        }
        return WALTransaction(
            connection: self,
            session: session,
            isOpenCondition: "\(mark) = \(session.dialect.literal(fields[1]))",
            cursor: try Self.parseCursor(from: fields[0])
        )
    }

    /// Waits until the database has applied the log up to an index; returns the index that it has reached by then.
    func wait(for index: UInt64, atMost milliseconds: Int64) async throws -> UInt64 {
        let deadline = Deadline(after: milliseconds, on: time)
        while true {
            let version = indexAdvanced.version(of: nil)
            let known = state.withLock { $0.applied }
            var applied = known?.index ?? 0
            // Concurrent waiters share the cached applied index, so that their polling does not compete with the writer
            // for the connection.
            let ageMax = applied >= index ? Self.cacheLifetimeMilliseconds : Self.pollMilliseconds
            let left = deadline.millisecondsLeft
            if known.map({ $0.age.milliseconds >= ageMax }) ?? true {
                if applied < index { state.withLock { $0.applied?.age = Stopwatch(time) } }
                applied = try await readIndex(within: max(left, Self.pollMilliseconds)) ?? 0
            }
            guard applied < index, left > 0, !Task.isCancelled else { return applied }
            await indexAdvanced.wait(for: nil, after: version, atMost: min(left, Self.pollMilliseconds), by: time)
        }
    }

    /// Reads the index of the last log entry that the database has applied; nil after a timeout or a cancellation.
    ///
    /// The timeout is needed because the writer holds the connection for as long as it waits for the store.
    private func readIndex(within milliseconds: Int64) async throws -> UInt64? {
        do {
            return try await time.run(within: min(milliseconds, 60_000)) {
                try await self.readCursor().position.index
            }
        } catch is CancellationError {
            return nil
        }
    }

    /// Reads the cursor outside a transaction, and wakes the tasks that wait for its index.
    private func readCommittedCursor() async throws -> DatabaseCursor {
        let statement = "SELECT \(Self.cursorColumn) FROM holdfast_position WHERE id = 1"
        let cursor = try await query(statement).first.map(Self.parseCursor(from:)) ?? DatabaseCursor()
        let index = cursor.position.index
        let before = state.withLock { exchange(&$0.applied, with: (index, Stopwatch(time))) }
        if before?.index != index { indexAdvanced.wakeAll() }
        return cursor
    }

    /// Rolls back in a separate task, because a driver may reject statements from a cancelled one.
    ///
    /// An error casts no doubt on the database, which may have rolled back by itself.
    private func rollBack() async -> Bool {
        await Task { (try? await health.withStallDetection { try await backend.connection("ROLLBACK") }) != nil }.value
    }

    // MARK: The tables

    private func prepare() async throws -> WALTransaction.Session {
        let known = state.withLock { $0 }
        if known.needsRollback {
            // Retry the ROLLBACK that failed earlier. Ignore an error: it is expected if the database has rolled back
            // by itself, or the connection is new.
            _ = await rollBack()
            state.withLock { $0.needsRollback = false }
        }
        if known.isPrepared, let session = known.session { return session }
        let dialect = try await SQLDialect { try await self.query($0) }
        // Restore the session before looking for the tables, because its search path and role decide which are found.
        var session = try await restoredSession(dialect, known)
        state.withLock { $0.session = session }
        // Create a table only if it is missing, because even CREATE TABLE IF NOT EXISTS needs a privilege that the
        // service may lack.
        let tables = ["holdfast_position", "holdfast_requests"] + (backend.storesResults ? ["holdfast_results"] : [])
        for (table, statement) in zip(tables, Self.schema) {
            if try await query(dialect.tableExistsQuery(table)).isEmpty { try await query(statement) }
        }
        if try await !query(dialect.tableExistsQuery("holdfast_outbox")).isEmpty,
            try await !query("SELECT 'x' FROM holdfast_outbox LIMIT 1").isEmpty
        {
            throw HoldfastError.outboxNotEmpty
        }
        let hasKeyHashes = try await addKeyHashes(dialect)
        state.withLock { $0.hasKeyHashes = hasKeyHashes }
        var engine = [dialect.rawValue]
        switch session {
        case .sqlite: engine += try await query("SELECT encoding FROM pragma_encoding")
        case .postgres(let own): session = .postgres(try await own.withProcedure { try await self.inspect($0) })
        }
        state.withLock { ($0.isPrepared, $0.session, $0.engine) = (true, session, engine.joined(separator: " ")) }
        return session
    }

    /// Records the state of the session at the first use, and restores it later, because the connection may be new.
    private func restoredSession(_ dialect: SQLDialect, _ known: State) async throws -> WALTransaction.Session {
        let inspect: RegionService.Query = { try await self.inspect($0) }
        if dialect == .sqlite {
            try await query(SQLiteSession.createNonceTable)
            if backend.hasDeferredViolations != nil { try await query(SQLiteForeignKeys.createOrphanTable) }
        }
        switch (known.session, dialect) {
        case (nil, .sqlite): return .sqlite(try await SQLiteSession { try await self.query($0) })
        case (nil, .postgres): return .postgres(try await PostgresSession(inspect))
        case (.sqlite(let session)?, _): return .sqlite(session)
        case (.postgres(let old)?, _):
            let session = try await old.reconnected(inspect)
            try await query(session.resetStatement)
            return .postgres(session)
        }
    }

    private static func parseCursor(from row: String) throws -> DatabaseCursor {
        let numbers = row.split(separator: " ").compactMap { Int64($0) }.map { UInt64(bitPattern: $0) }
        guard numbers.count == 4, numbers[2] <= Int64.max else { throw HoldfastError.malformedPositionRow(row) }
        let position = WALPosition(index: numbers[2], tag: numbers[3])
        return DatabaseCursor(deployment: numbers[0], log: numbers[1], position: position)
    }
}

extension DatabaseCursor {
    fileprivate func includes(_ other: DatabaseCursor) -> Bool {
        self == other || log == other.log && position.index > other.position.index
    }
}
