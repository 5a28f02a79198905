internal import ReplayFormat

/// Checks a write against SQLite's foreign keys: it must be able to commit, and must not lose rows in a table rebuild.
///
/// Its statements also read the state of the session, so that resetting that costs no round trip.
struct SQLiteForeignKeys {
    /// The checks can scan tables, so their time counts as that of the write and not as a stall of the database.
    private let backend: ReplicatedDatabase.Backend
    private let session: SQLiteSession
    private let isOpenCondition: String
    /// The schema version before the next write; empty if the connection does not enforce foreign keys.
    private var schemaVersion: String
    /// The rowids in `sqlite_master` of the tables that may have a deferred key in that version, as an SQL list.
    private var deferredTables: String

    /// A table in which each row is a deferred violation; it is empty except during ``clearNegativeCount(_:)``.
    static let createOrphanTable = """
        CREATE TEMP TABLE IF NOT EXISTS holdfast_orphans (
            id DEFAULT 0 REFERENCES holdfast_transaction DEFERRABLE INITIALLY DEFERRED
        )
        """
    /// Limits that table to about a million rows.
    private static let orphanDoublingsMax = 20

    private static let schemaVersionExpression = "(SELECT * FROM pragma_schema_version)"
    /// A false match only costs time, and `upper` keeps the pragma `case_sensitive_like` from hiding a table.
    private static let deferredTablesQuery = """
        SELECT coalesce(group_concat(rowid), '') FROM sqlite_master
        WHERE type = 'table' AND upper(sql) LIKE '%DEFERRABLE%INITIALLY%DEFERRED%'
        """

    init(_ transaction: WALTransaction, _ session: SQLiteSession) async throws {
        (backend, self.session, isOpenCondition) = (
            transaction.connection.backend, session, transaction.isOpenCondition
        )
        let columns = SQLDialect.sqlite.joined(
            "iif(foreign_keys, \(Self.schemaVersionExpression), '')",
            "iif(foreign_keys, (\(Self.deferredTablesQuery)), '')",
            session.stateExpression
        )
        let row = try await transaction.connection.query("SELECT \(columns) FROM pragma_foreign_keys").first
        guard let fields = row.map(SQLDialect.fields), fields.count == 3 else { throw WALTransaction.Lost() }
        schemaVersion = fields[0]
        deferredTables = fields[1]
        // If a write aborted the previous transaction, the session was not reset after it. A rollback does not undo
        // pragmas, so restore them before this transaction's first write.
        try await session.reset(from: fields[2], backend.connection)
    }

    @discardableResult
    private func query(_ statement: String) async throws -> [String] { try await backend.connection(statement) }

    /// Checks the write that is in the open savepoint, resets the session, and returns the state after the write.
    func checked(after write: OutstandingWrite, isNew: Bool) async throws -> Self {
        let columns = SQLDialect.sqlite.joined(Self.schemaVersionExpression, session.stateExpression, inlineOrphanScan)
        let row = try await query("SELECT \(columns) WHERE \(isOpenCondition)").first
        guard let fields = row.map(SQLDialect.fields), fields.count >= 3 else { throw WALTransaction.Lost() }
        let state = fields[1]
        guard !schemaVersion.isEmpty else {
            try await session.reset(from: state, backend.connection)
            return self
        }
        let isMigration = fields[0] != schemaVersion
        var next = self
        if isMigration {
            if isNew { try await checkDrops(by: write) }
            next.schemaVersion = fields[0]
            next.deferredTables = try await query(Self.deferredTablesQuery).first ?? ""
        }
        // The violations of temporary tables disappear with them. The pragmas must wait until after the check, because
        // turning `defer_foreign_keys` off makes SQLite forget violations.
        try await session.dropLeftovers(from: state, backend.connection)
        let defersAll = SQLiteSession.defersAllKeys(in: state)
        try await next.checkDeferred(isMigration: isMigration, defersAll: defersAll, inlineScanResult: fields[2])
        try await session.restorePragmas(from: state, backend.connection)
        if let hasViolations = backend.hasDeferredViolations, isMigration || !deferredTables.isEmpty {
            try await clearNegativeCount(hasViolations)
        }
        return next
    }

    // MARK: Deferred violations

    /// Throws if the transaction could not commit.
    ///
    /// SQLite's count of violations decides that, and not the rows. An orphan that is older than the transaction does
    /// not prevent its commit. Dropping a parent table or changing `defer_foreign_keys` can, even if no orphan remains.
    private func checkDeferred(isMigration: Bool, defersAll: Bool, inlineScanResult: String) async throws {
        func listViolations() async throws -> String {
            try await query("SELECT \(orphanScan(allTables: defersAll))").first ?? ""
        }
        if let hasViolations = backend.hasDeferredViolations {
            guard try await hasViolations() else { return }
            throw DeferredConstraintViolation(table: try await listViolations())
        }
        // Finding out the count with SQL makes SQLite read its schema again, which costs more than a short scan.
        let table = isMigration || defersAll ? try await listViolations() : inlineScanResult
        if isMigration || !table.isEmpty || defersAll && !deferredTables.isEmpty,
            try await blocksCommit() ?? !table.isEmpty
        {
            throw DeferredConstraintViolation(table: table)
        }
    }

    /// An expression for the first table with an orphan, among all or those with deferred keys; empty if none has one.
    private func orphanScan(allTables: Bool) -> String {
        let isCandidate = allTables ? "type = 'table'" : "rowid IN (\(deferredTables))"
        return """
            coalesce((
                SELECT candidate.name FROM (SELECT name FROM sqlite_master WHERE \(isCandidate)) AS candidate
                WHERE EXISTS (SELECT 1 FROM pragma_foreign_key_check(candidate.name, 'main'))
            ), '')
            """
    }

    /// The scan after an ordinary write if the driver cannot ask SQLite; as an expression, it costs no round trip.
    private var inlineOrphanScan: String {
        guard backend.hasDeferredViolations == nil, !deferredTables.isEmpty else { return "''" }
        let isOrdinary =
            "\(Self.schemaVersionExpression) = \(schemaVersion) AND NOT (SELECT * FROM pragma_defer_foreign_keys)"
        return "iif(\(isOrdinary), \(orphanScan(allTables: false)), '')"
    }

    /// Raises SQLite's count of violations to zero, as a commit would.
    ///
    /// A write that inserts the parent of old orphans can leave the count negative. That would hide a violation by the
    /// next write, which a region that groups the writes differently could then not commit. So this adds orphans until
    /// the count is positive, and deletes them again, during which SQLite stops counting down at zero.
    private func clearNegativeCount(_ hasViolations: () async throws -> Bool) async throws {
        try await query("INSERT INTO temp.holdfast_orphans DEFAULT VALUES")
        for _ in 0..<Self.orphanDoublingsMax {
            if try await hasViolations() { break }
            try await query("INSERT INTO temp.holdfast_orphans SELECT id FROM temp.holdfast_orphans")
        }
        try await query("DELETE FROM temp.holdfast_orphans")
    }

    /// Whether the transaction has deferred violations; nil if this version of SQLite does not reveal that.
    ///
    /// SQL has no function for SQLite's count of them. But DROP TABLE deletes the rows of a child table only while
    /// that count is not zero, which `changes()` shows. A deliberate violation verifies that this still works.
    private func blocksCommit() async throws -> Bool? {
        guard try await dropDeletesRow(referencing: "2") else { return nil }
        return try await dropDeletesRow(referencing: "NULL")
    }

    private func dropDeletesRow(referencing parent: String) async throws -> Bool {
        try await query("SAVEPOINT holdfast_count")
        try await query(
            "CREATE TEMP TABLE holdfast_child (id REFERENCES holdfast_transaction DEFERRABLE INITIALLY DEFERRED)"
        )
        try await query("INSERT INTO temp.holdfast_child VALUES (\(parent))")
        try await query("DELETE FROM temp.holdfast_child WHERE 0")
        try await query("DROP TABLE temp.holdfast_child")
        let deleted = try await query("SELECT 'x' WHERE changes() > 0")
        try await query("ROLLBACK TO SAVEPOINT holdfast_count")
        try await query("RELEASE SAVEPOINT holdfast_count")
        return !deleted.isEmpty
    }

    // MARK: Table rebuilds

    /// Throws if the write drops a table, and thereby deletes or detaches rows of a table that remains.
    ///
    /// That needs the state before the write, and measuring it for every write would be too slow. So a write that has
    /// changed the schema is rolled back, and applied again under observation.
    private func checkDrops(by write: OutstandingWrite) async throws {
        try await query(SQLiteSession.flushVirtualTables)
        try await query("ROLLBACK TO SAVEPOINT holdfast_write")
        try await session.reset(backend.connection)
        let columns = SQLDialect.sqlite.joined(
            "parent.name",
            "child.name",
            "field.name",
            "iif(on_delete = 'SET DEFAULT', coalesce(dflt_value, 'NULL'), 'NULL')"
        )
        let keys = try await query(
            """
            SELECT \(columns) FROM sqlite_master AS child, pragma_foreign_key_list(child.name) AS link,
                pragma_table_info(child.name) AS field, sqlite_master AS parent
            WHERE child.type = 'table' AND seq = 0 AND on_delete IN ('CASCADE', 'SET NULL', 'SET DEFAULT')
            AND field.name = link."from" AND parent.type = 'table' AND parent.name = link."table" COLLATE NOCASE
            """
        ).map(SQLDialect.fields).filter { $0.count == 4 }.map {
            Reference(parent: $0[0], child: $0[1], column: $0[2], detachedValue: $0[3])
        }
        var before: [Int] = []
        for (number, key) in keys.enumerated() {
            before.append(try await referencingRowCount(of: key) ?? 0)
            // The trigger never fires. It disappears with its table, even if another table then gets the same name.
            try await query(
                """
                CREATE TEMP TRIGGER holdfast_parent_\(number) AFTER UPDATE OF holdfast_no_column
                ON main.\(SQLDialect.identifier(key.parent)) BEGIN SELECT 1; END
                """
            )
        }
        _ = try await backend.apply(write)
        let triggers = try await query("SELECT name FROM sqlite_temp_master WHERE type = 'trigger'")
        for (number, key) in keys.enumerated() {
            if triggers.contains("holdfast_parent_\(number)") {
                try await query("DROP TRIGGER temp.holdfast_parent_\(number)")
            } else if let after = try await referencingRowCount(of: key), after < before[number] {
                throw CascadingDrop(table: key.parent, child: key.child, rows: before[number] - after)
            }
        }
    }

    /// A foreign key with an action on deletion, which leaves `detachedValue` in its column if it keeps the row.
    private struct Reference { let parent, child, column, detachedValue: String }

    /// The number of rows that reference the parent; nil if the child table no longer exists.
    private func referencingRowCount(of key: Reference) async throws -> Int? {
        let columns = try await query("SELECT name FROM pragma_table_info(\(SQLDialect.sqlite.literal(key.child)))")
        guard !columns.isEmpty else { return nil }
        let counted =
            columns.contains(key.column) ? "nullif(\(SQLDialect.identifier(key.column)), \(key.detachedValue))" : "*"
        return try await query("SELECT '' || count(\(counted)) FROM main.\(SQLDialect.identifier(key.child))").first
            .flatMap { Int($0) }
    }
}
