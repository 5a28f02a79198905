internal import HoldfastPlatform
internal import ReplayFormat
internal import ReplayStore

/// An open transaction of a ``WALConnection``.
///
/// A driver may reconnect between any two statements without an error, after which each statement commits by itself.
/// Every statement that changes Holdfast's rows therefore has the condition ``isOpenCondition``.
struct WALTransaction {
    /// What became of a write whose transaction is still open; unless it was applied, its changes were undone.
    enum Outcome {
        case applied(AppliedRequest)
        /// The error follows from the write and the rows.
        case rejected(any Error)
        /// The error is transient, such as a deadlock or a timeout.
        case postponed(any Error)
    }

    /// The error for a transaction that ended while a write was being applied.
    struct Aborted: Error, CustomStringConvertible {
        enum Kind {
            /// The write itself has rolled back the transaction, as SQLite's `RAISE(ROLLBACK)` does.
            case rejected
            /// The function has failed because of the connection or the database.
            case transient
            /// The function has returned normally, so its last statements may have committed by themselves.
            case unnoticed
            /// The write has met corruption, after which SQLite lets the transaction neither write nor commit.
            case corrupt
        }

        let kind: Kind
        let cause: any Error

        var description: String {
            guard kind == .unnoticed else { return "\(cause)" }
            return
                "the transaction ended while the function ran, so some of its statements may have committed: \(cause)"
        }
    }

    /// The error for a transaction that ended without an error from the driver.
    struct Lost: Error, CustomStringConvertible {
        let description = "the transaction was lost: the driver has reconnected, or uses more than one connection"
    }

    /// The state that the connection had before the first write, and to which it returns after each one.
    enum Session: Sendable {
        case sqlite(SQLiteSession)
        case postgres(PostgresSession)

        var dialect: SQLDialect { if case .sqlite = self { .sqlite } else { .postgres } }
    }

    let connection: WALConnection
    var session: Session
    /// An SQL condition that holds only in this transaction.
    let isOpenCondition: String
    /// The database's log ID and applied position, which the transaction advances.
    var cursor: DatabaseCursor
    /// On SQLite, the state of the foreign keys after the last write; nil before the first one.
    var foreignKeys: SQLiteForeignKeys?
    /// The position before the first write; nil until one is attempted.
    var startPosition: WALPosition?

    var dialect: SQLDialect { session.dialect }

    /// Applies a log entry with the application's function in a savepoint, and on success advances the cursor to it.
    ///
    /// Deferred constraints are checked here, because an entry that the store has accepted must be able to commit. All
    /// regions check them and reset the session after each entry, so the result does not depend on how entries are
    /// grouped into transactions.
    ///
    /// `isNew`: Whether the entry is not in the log yet, so that Holdfast's own safety checks may still reject it.
    mutating func apply(_ entry: WALEntry, isNew: Bool) async throws -> Outcome {
        if startPosition == nil {
            switch session {
            case .sqlite(let session): foreignKeys = try await SQLiteForeignKeys(self, session)
            case .postgres(let session): try await connection.query(session.resetStatement)
            }
            startPosition = cursor.position
        }
        let outcome = try await applyInSavepoint(entry, isNew: isNew)
        // A session keeps the plans of triggers when a column's type changes, so the write may be valid in a new
        // session. The callers repeat a failed write at the start of a transaction anyway, so only that attempt needs a
        // retry.
        guard case .rejected = outcome, dialect == .postgres, cursor.position == startPosition else { return outcome }
        try await connection.query("DISCARD PLANS")
        return try await applyInSavepoint(entry, isNew: isNew)
    }

    private mutating func applyInSavepoint(_ entry: WALEntry, isNew: Bool) async throws -> Outcome {
        // This comes last before the function. If the transaction was lost, it fails on PostgreSQL, and begins another
        // on SQLite, so that the function's statements do not commit by themselves.
        try await connection.query("SAVEPOINT holdfast_write")
        var (hasReturned, isValid) = (false, false)
        do {
            var result = try await connection.backend.apply(entry.write)
            hasReturned = true
            if let size = result?.count, size > ReplicatedDatabase.Backend.resultSizeMax {
                if isNew { throw HoldfastError.resultTooLarge(size) }
                result = nil
            }
            if case .postgres(let session) = session {
                _ = try await connection.backend.connection(session.resetStatement)
            }
            foreignKeys = try await foreignKeys?.checked(after: entry.write, isNew: isNew)
            isValid = true
            try await connection.query("RELEASE SAVEPOINT holdfast_write")
            cursor.position = entry.position
            return .applied(AppliedRequest(entry: entry, result: result))
        } catch {
            let cause = isValid ? .failure : await connection.cause(of: error)
            guard cause != .corruption else {
                connection.corruption.record(error, during: .write(entry))
                throw Aborted(kind: .corrupt, cause: error)
            }
            return try await rollBackToSavepoint(after: error, hasReturned: hasReturned, isTransient: cause.isTransient)
        }
    }

    private mutating func rollBackToSavepoint(after error: any Error, hasReturned: Bool, isTransient: Bool) async throws
        -> Outcome
    {
        if isTransient { connection.health.markSuspect() }
        do {
            if dialect == .sqlite { try await connection.query(SQLiteSession.flushVirtualTables) }
            try await connection.query("ROLLBACK TO SAVEPOINT holdfast_write")
            try await connection.query("RELEASE SAVEPOINT holdfast_write")
            try await checkOpen()
        } catch _ {
            // Only on SQLite can a write end the transaction. The temporary table shows that the connection is the
            // same.
            if dialect == .sqlite, !hasReturned, !isTransient,
                (try? await connection.query("SELECT 'x' WHERE \(isOpenCondition)")) != nil
            {
                throw Aborted(kind: .rejected, cause: error)
            }
            connection.hasLostTransaction.withLock { $0 = true }
            throw Aborted(kind: hasReturned ? .unnoticed : .transient, cause: error)
        }
        // Pragmas and prepared statements survive a rollback.
        switch session {
        case .sqlite(let session): try await session.reset { [connection] in try await connection.query($0) }
        case .postgres(var own):
            // The error may have been that of the procedure, which a migration can drop or hide from a role.
            if hasReturned { own.procedure = nil }
            session = .postgres(own)
            try await connection.query(own.resetStatement)
        }
        return isTransient ? .postponed(error) : .rejected(error)
    }

    /// Throws unless all statements so far have run in this transaction.
    func checkOpen() async throws {
        guard try await !connection.query("SELECT 'x' WHERE \(isOpenCondition)").isEmpty else { throw Lost() }
    }

    /// Stores the cursor, and the IDs and results of the applied entries; throws if the transaction was lost before.
    ///
    /// - Returns: Whether the database has a sequence.
    @discardableResult
    func save(_ applied: [AppliedRequest]) async throws -> Bool {
        let values = [cursor.deployment, cursor.log, cursor.position.index, cursor.position.tag]
            .map { String(Int64(bitPattern: $0)) }.joined(separator: ", ")
        // This statement also looks for sequences, which saves a round trip. SQLite has none.
        let hasSequence = dialect == .postgres ? "CAST(EXISTS (SELECT FROM pg_sequence) AS TEXT)" : "'false'"
        let updated = try await connection.query(
            """
            UPDATE holdfast_position SET (deployment, log, log_index, tag) = (\(values))
            WHERE id = 1 AND \(isOpenCondition) RETURNING \(hasSequence)
            """
        )
        guard !updated.isEmpty else { throw Lost() }
        try await record(applied)
        return updated == ["true"]
    }
}
