/// Returns a SQLite connection to the state in which the application has handed it to Holdfast.
///
/// A write can leave temporary objects and pragmas behind, and a rollback does not undo a pragma. The next write would
/// see them or not, depending on restarts and on rejected requests, and so the regions' rows would differ.
struct SQLiteSession: Sendable {
    /// SQLite has no transaction-local variables, so a temporary table serves instead, which a new connection lacks.
    static let createNonceTable =
        "CREATE TEMP TABLE IF NOT EXISTS holdfast_transaction (id INTEGER PRIMARY KEY, nonce INTEGER)"

    /// A statement that makes virtual tables write their buffers; it must precede each rollback to a savepoint.
    ///
    /// SQLite 3.40 does not tell a table of that rollback if the table was created after the savepoint. A full-text
    /// index would then write its buffer later, into tables that no longer exist.
    static let flushVirtualTables = "SAVEPOINT holdfast_flush"

    /// The pragmas that affect rows and can change inside a transaction, with an expression for each one's value.
    private static let pragmas =
        ["defer_foreign_keys", "ignore_check_constraints", "legacy_alter_table", "recursive_triggers"]
        .map { (name: $0, value: "(SELECT * FROM pragma_\($0))") }
        + [(name: "case_sensitive_like", value: "('a' NOT LIKE 'A')")]
    private static let pragmaValuesExpression = pragmas.map(\.value).joined(separator: " || ")

    /// One digit for each of ``pragmas``.
    private let initialPragmaValues: String
    /// The FROM clause for the temporary objects that writes have created.
    private let leftoversClause: String

    /// Records the state of a connection that has not applied a write yet.
    init(_ query: RegionService.Query) async throws {
        initialPragmaValues = try await query("SELECT \(Self.pragmaValuesExpression)").first ?? ""
        let names = try await query("SELECT name FROM sqlite_temp_master").map(SQLDialect.sqlite.literal)
        leftoversClause =
            "FROM sqlite_temp_master WHERE name NOT IN (\(names.joined(separator: ", "))) AND name NOT GLOB 'sqlite_*'"
    }

    /// A statement that stores a nonce, which disappears if the open transaction or its connection is lost.
    static func storeNonceStatement(_ nonce: Int64) -> String {
        "REPLACE INTO temp.holdfast_transaction VALUES (1, \(nonce))"
    }

    /// An expression for the present state, which callers add to a statement that they send anyway.
    var stateExpression: String { "\(Self.pragmaValuesExpression) || EXISTS (SELECT 1 \(leftoversClause))" }

    /// Whether `defer_foreign_keys` is on according to the value of ``stateExpression``.
    static func defersAllKeys(in state: String) -> Bool { state.first == "1" }

    /// Undoes what the value of ``stateExpression`` shows; usually that is nothing, and takes no statement.
    func reset(from state: String, _ query: RegionService.Query) async throws {
        try await dropLeftovers(from: state, query)
        try await restorePragmas(from: state, query)
    }

    /// Restores the pragmas that have changed according to the value of ``stateExpression``.
    func restorePragmas(from state: String, _ query: RegionService.Query) async throws {
        for (pragma, (own, found)) in zip(Self.pragmas, zip(initialPragmaValues, state)) where own != found {
            _ = try await query("PRAGMA \(pragma.name) = \(own)")
        }
    }

    /// Drops the temporary objects of writes, if the value of ``stateExpression`` shows any.
    ///
    /// Each round drops the objects of the earliest stage that has any. Triggers go first, so that none fires. Virtual
    /// tables, which have no root page, need their shadow tables until they are dropped. A child table likewise needs
    /// its parent and the parent's indexes.
    func dropLeftovers(from state: String, _ query: RegionService.Query) async throws {
        guard state.last == "1" else { return }
        let nextDrops = """
            WITH parents AS (
                SELECT link."table"
                FROM sqlite_temp_master AS child, pragma_foreign_key_list(child.name, 'temp') AS link
                WHERE child.type = 'table' AND link."table" <> child.name COLLATE NOCASE
            ), objects AS (
                SELECT rowid AS number, type, name, CASE
                    WHEN type = 'trigger' THEN 1 WHEN rootpage = 0 THEN 2 WHEN type = 'index' THEN 5
                    WHEN name COLLATE NOCASE IN parents THEN 4 ELSE 3
                END AS stage \(leftoversClause)
            )
            SELECT 'DROP ' || type || ' IF EXISTS temp."' || replace(name, '"', '""') || '"' FROM objects
            WHERE stage = (SELECT min(stage) FROM objects) ORDER BY number DESC
            """
        // An authorizer can make SQLite ignore a DROP, so a round without an effect ends the loop too.
        var previous: [String] = []
        while case let drops = try await query(nextDrops), !drops.isEmpty, drops != previous {
            for statement in drops { _ = try await query(statement) }
            previous = drops
        }
    }

    /// Reads the present state, and resets it.
    func reset(_ query: RegionService.Query) async throws {
        try await reset(from: try await query("SELECT \(stateExpression)").first ?? "", query)
    }
}
