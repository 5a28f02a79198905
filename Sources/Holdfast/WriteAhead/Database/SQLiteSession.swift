/// Returns a SQLite connection to the state in which the application has handed it to Holdfast.
///
/// A write can leave temporary objects and pragmas behind, and a rollback does not undo a pragma. The next write would
/// see them or not, depending on restarts and on rejected requests, and so the regions' rows would differ.
struct SQLiteSession: Sendable {
    /// SQLite has no transaction-local variables, so a temporary table serves instead, which a new connection lacks.
    static let markTable =
        "CREATE TEMP TABLE IF NOT EXISTS holdfast_transaction (id INTEGER PRIMARY KEY, nonce INTEGER)"

    /// A statement that makes virtual tables write their buffers; it must precede each rollback to a savepoint.
    ///
    /// SQLite 3.40 does not tell a table of that rollback if the table was created after the savepoint. A full-text
    /// index would then write its buffer later, into tables that no longer exist.
    static let flush = "SAVEPOINT holdfast_flush"

    /// The pragmas that affect rows and can change inside a transaction, with an expression for each one's value.
    private static let pragmas =
        ["defer_foreign_keys", "ignore_check_constraints", "legacy_alter_table", "recursive_triggers"]
        .map { (name: $0, value: "(SELECT * FROM pragma_\($0))") }
        + [(name: "case_sensitive_like", value: "('a' NOT LIKE 'A')")]
    private static let values = pragmas.map(\.value).joined(separator: " || ")

    /// One digit for each of ``pragmas``.
    private let ownValues: String
    /// The FROM clause for the temporary objects that writes have created.
    private let leftovers: String

    /// Records the state of a connection that has not applied a write yet.
    init(_ query: RegionService.Query) async throws {
        ownValues = try await query("SELECT \(Self.values)").first ?? ""
        let names = try await query("SELECT name FROM sqlite_temp_master").map(SQLDialect.sqlite.literal)
        leftovers =
            "FROM sqlite_temp_master WHERE name NOT IN (\(names.joined(separator: ", "))) AND name NOT GLOB 'sqlite_*'"
    }

    /// A statement that stores a nonce, which disappears if the open transaction or its connection is lost.
    static func mark(_ nonce: Int64) -> String { "REPLACE INTO temp.holdfast_transaction VALUES (1, \(nonce))" }

    /// An expression for the present state, which callers add to a statement that they send anyway.
    var state: String { "\(Self.values) || EXISTS (SELECT 1 \(leftovers))" }

    /// Undoes what the value of ``state`` shows; usually that is nothing, and takes no statement.
    func reset(from state: String, _ query: RegionService.Query) async throws {
        for (pragma, (own, found)) in zip(Self.pragmas, zip(ownValues, state)) where own != found {
            _ = try await query("PRAGMA \(pragma.name) = \(own)")
        }
        guard state.last == "1" else { return }
        // Newer objects go first, because they may reference older ones.
        let drop = #"'DROP ' || type || ' IF EXISTS temp."' || replace(name, '"', '""') || '"'"#
        for statement in try await query("SELECT \(drop) \(leftovers) ORDER BY rowid DESC") {
            _ = try await query(statement)
        }
    }

    /// Reads the present state, and resets it.
    func reset(_ query: RegionService.Query) async throws {
        try await reset(from: try await query("SELECT \(state)").first ?? "", query)
    }
}
