/// The state in which the application has handed a PostgreSQL session to Holdfast, and to which each write returns it.
///
/// A write can leave settings, a role, cursors, prepared statements and temporary tables behind. The next write would
/// see them or not, depending on the grouping of writes and on restarts, and so the regions' rows would differ.
struct PostgresSession: Sendable {
    /// The user who has logged in.
    private var login: String
    /// What the application has changed with `SET`.
    ///
    /// `RESET ALL` restores the connection's options by itself, so a secret among those never appears in a statement.
    private var settings: [String: String]
    private var initialObjects: PostgresReset.Objects
    /// The qualified name of the procedure for the reset; nil if it must be sent as a block.
    var procedure: String?

    /// PostgreSQL cannot list custom settings such as `app.tenant`, so this finds those that the schema reads.
    ///
    /// It decodes the first argument of `current_setting` from the stored expressions, because `pg_get_expr` would wait
    /// for the locks of their tables.
    private static let customSettingsQuery = #"""
        SELECT (regexp_matches(prosrc, $$current_setting\s*\(\s*'([^']+)'$$, 'gi'))[1] FROM pg_proc WHERE oid >= 16384
        UNION SELECT (SELECT string_agg(chr(CAST(code AS INT)), '') FROM unnest(string_to_array(found[1], ' ')) AS code)
        FROM (
            SELECT concat(polqual, polwithcheck) FROM pg_policy UNION ALL SELECT concat(adbin) FROM pg_attrdef
            UNION ALL SELECT concat(conbin) FROM pg_constraint UNION ALL SELECT concat(tgqual) FROM pg_trigger
            UNION ALL SELECT concat(ev_action) FROM pg_rewrite WHERE oid >= 16384
        ) AS stored (tree), regexp_matches(
            tree, $$:funcid (?:2077|3294) [^[]*\[ (?:-?\d+ ){4}((?:[1-9]\d* )*[1-9]\d*) \]$$, 'g'
        ) AS found
        """#

    /// Records the state of a session that has not applied a write yet.
    init(_ query: RegionService.Query) async throws {
        login = try await Self.readLoginUser(query)
        settings = try await Self.readSettings(query)
        let objects = try await query(
            "SELECT \(SQLDialect.postgres.joined("type", "object")) FROM (\(PostgresReset.temporaryObjectsQuery)) AS own"
        ).map(SQLDialect.fields).filter { $0.count == 2 }
        initialObjects = .init(
            statements: try await query(PostgresReset.preparedStatementsQuery),
            temporary: objects.map { $0[1] }
        )
        // The catalogue does not show ON COMMIT DELETE ROWS, so every table that is empty now is kept empty.
        for object in objects where object[0] == "table" {
            if try await query("SELECT 'x' FROM \(object[1]) LIMIT 1").isEmpty {
                initialObjects.emptyTables.append(object[1])
            }
        }
    }

    /// One statement that checks the deferred constraints, and then resets the session.
    var resetStatement: String {
        PostgresReset.statement(calling: procedure, settings: settings, keeping: initialObjects)
    }

    /// Returns the state for a connection that may have been replaced; it is reset without the procedure.
    ///
    /// The settings are read again only for another user, who may lack the right to the old ones. Otherwise they could
    /// be those of a write that has continued on the new connection, or of another client of a pooler.
    func reconnected(_ query: RegionService.Query) async throws -> Self {
        var next = self
        next.login = try await Self.readLoginUser(query)
        next.procedure = nil
        if next.login != login { next.settings = try await Self.readSettings(query) }
        return next
    }

    /// Returns a copy whose ``resetStatement`` calls the stored procedure, if that exists or can be created.
    func withProcedure(_ query: RegionService.Query) async throws -> Self {
        var next = self
        next.procedure = try await PostgresReset.findOrCreateProcedure(query)
        return next
    }

    /// The user who has logged in; unlike `session_user`, it is not affected by `SET SESSION AUTHORIZATION`.
    private static func readLoginUser(_ query: RegionService.Query) async throws -> String {
        try await query("SELECT set_config('session_authorization', NULL, true)").first ?? ""
    }

    private static func readSettings(_ query: RegionService.Query) async throws -> [String: String] {
        // pg_settings lists neither the role nor custom settings, so the query compares those with their reset values.
        // Its set_config calls last only for this statement, and the sort reads all current values before they run.
        // PostgreSQL refuses to set temp_buffers again once the session has used a temporary table.
        let rows = try await query(
            """
            SELECT name || ' ' || value FROM (
                SELECT name, current_setting(name) AS value, isListed FROM (
                    VALUES ('session_authorization', false), ('role', false)
                    UNION SELECT name, true FROM pg_settings
                    WHERE source = 'session' AND name !~ '^transaction_|^temp_buffers$'
                    UNION SELECT name, false FROM (\(customSettingsQuery)) AS custom (name)
                    WHERE name LIKE '%.%' AND lower(name) NOT IN (SELECT lower(name) FROM pg_settings)
                    AND current_setting(name, true) IS NOT NULL
                ) AS candidates (name, isListed) ORDER BY value OFFSET 0
            ) AS own WHERE CASE WHEN isListed THEN true ELSE value <> set_config(name, NULL, true) END
            """
        )
        let pairs = rows.map { $0.utf8.split(separator: 32, maxSplits: 1, omittingEmptySubsequences: false) }
            .map { $0.map { String(decoding: $0, as: UTF8.self) } }
        return Dictionary(pairs.map { ($0[0], $0[$0.count - 1]) }) { $1 }
    }
}
