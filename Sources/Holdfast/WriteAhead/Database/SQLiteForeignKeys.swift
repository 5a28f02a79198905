internal import ReplayFormat

/// Checks a write against SQLite's foreign keys: it must be able to commit, and must not lose rows in a table rebuild.
///
/// Its statements also read the state of the session, so that resetting that costs no round trip.
struct SQLiteForeignKeys {
    /// The checks can scan tables, so their time counts as that of the write and not as a stall of the database.
    private let backend: ReplicatedDatabase.Backend
    private let session: SQLiteSession
    private let isOpen: String
    /// The schema version before the next write; empty if the connection does not enforce foreign keys.
    private var schema: String

    private static let schemaVersion =
        "coalesce((SELECT '' || schema_version FROM pragma_schema_version, pragma_foreign_keys WHERE foreign_keys), '')"

    init(_ transaction: WALTransaction, _ session: SQLiteSession) async throws {
        (backend, self.session, isOpen) = (transaction.connection.backend, session, transaction.isOpen)
        let columns = SQLDialect.sqlite.joined(Self.schemaVersion, session.state)
        let fields = try await transaction.connection.query("SELECT \(columns)").flatMap(SQLDialect.fields)
        schema = fields.first ?? ""
        // A write that has rolled back the previous transaction may have left a pragma behind.
        try await session.reset(from: fields.last ?? "", backend.connection)
    }

    @discardableResult
    private func query(_ statement: String) async throws -> [String] { try await backend.connection(statement) }

    /// Checks the write that is in the open savepoint, resets the session, and returns the state after the write.
    func checked(after write: OutstandingWrite, isNew: Bool) async throws -> Self {
        // The pattern only narrows down the tables to scan, so a false match is harmless.
        let orphan = """
            coalesce((SELECT candidate.name FROM (
                SELECT name FROM sqlite_master WHERE type = 'table' AND \(schema.isEmpty ? 0 : 1)
                AND (defer_foreign_keys OR sql LIKE '%DEFERRABLE%INITIALLY%DEFERRED%')
            ) AS candidate WHERE EXISTS (SELECT 1 FROM pragma_foreign_key_check(candidate.name))), '')
            """
        let columns = SQLDialect.sqlite.joined(Self.schemaVersion, session.state, orphan)
        let row = try await query("SELECT \(columns) FROM pragma_defer_foreign_keys WHERE \(isOpen)").first
        guard let fields = row.map(SQLDialect.fields), fields.count >= 3 else { throw WALTransaction.Lost() }
        let (isMigration, table) = (fields[0] != schema, fields[2])
        var next = self
        if isMigration {
            if isNew { try await checkDrops(by: write) }
            next.schema = fields[0]
        }
        // An orphan that is older than the transaction does not prevent its commit. Dropping a parent table can, even
        // if no orphan remains.
        if isMigration || !table.isEmpty, try await blocksCommit() ?? !table.isEmpty {
            throw DeferredConstraintViolation(table: table)
        }
        try await session.reset(from: fields[1], backend.connection)
        return next
    }

    // MARK: Deferred violations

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
        try await query(SQLiteSession.flush)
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
            before.append(try await rows(of: key) ?? 0)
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
            } else if let after = try await rows(of: key), after < before[number] {
                throw CascadingDrop(table: key.parent, child: key.child, rows: before[number] - after)
            }
        }
    }

    /// A foreign key with an action on deletion, which leaves `detachedValue` in its column if it keeps the row.
    private struct Reference { let parent, child, column, detachedValue: String }

    /// The number of rows that reference the parent; nil if the child table no longer exists.
    private func rows(of key: Reference) async throws -> Int? {
        let columns = try await query("SELECT name FROM pragma_table_info(\(SQLDialect.sqlite.literal(key.child)))")
        guard !columns.isEmpty else { return nil }
        let counted =
            columns.contains(key.column) ? "nullif(\(SQLDialect.identifier(key.column)), \(key.detachedValue))" : "*"
        return try await query("SELECT '' || count(\(counted)) FROM main.\(SQLDialect.identifier(key.child))").first
            .flatMap { Int($0) }
    }
}
