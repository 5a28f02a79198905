/// Returns a PostgreSQL session to the state in which the application has handed it to Holdfast.
///
/// A write can leave settings, a role, cursors, prepared statements and temporary tables behind. The next write would
/// see them or not, depending on the grouping of writes and on restarts, and so the regions' rows would differ.
struct PostgresSession: Sendable {
    /// PL/pgSQL statements that undo all of that.
    private let reset: String

    /// PostgreSQL cannot list custom settings such as `app.tenant`, so this finds those that the schema reads.
    ///
    /// It decodes the first argument of `current_setting` from the stored expressions, because `pg_get_expr` would wait
    /// for the locks of their tables.
    private static let customNames = #"""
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
    /// The session's temporary objects; their names leave out the schema, which is another one after a reconnect.
    private static let temporaryObjects = """
        SELECT type, regexp_replace(identity, '^pg_temp[_0-9]*', 'pg_temp') AS object
        FROM pg_depend, pg_identify_object(classid, objid, 0)
        WHERE refclassid = CAST('pg_namespace' AS regclass) AND refobjid = pg_my_temp_schema() AND objid <> 0
        """
    /// The function behind the view `pg_prepared_statements` takes half as long to plan.
    private static let preparedStatements = "SELECT name FROM pg_prepared_statement() WHERE from_sql"

    /// Records the state of a session that has not applied a write yet.
    init(_ query: RegionService.Query) async throws {
        let dialect = SQLDialect.postgres
        func list(_ texts: [String]) -> String { (texts + [""]).map(dialect.literal).joined(separator: ", ") }
        // Setting the session's user resets the role, which comes last because it may lack the right to the others.
        // PostgreSQL refuses to set temp_buffers again once the session has used a temporary table.
        let settings = try await query(
            """
            SELECT format(
                CASE place WHEN 2 THEN 'PERFORM set_config(%L, %L, false);' ELSE 'SET %I = %L;' END,
                name, current_setting(name)
            ) FROM (
                VALUES (1, 'session_authorization'), (3, 'role')
                UNION SELECT 2, name FROM pg_settings
                WHERE source = 'session' AND name !~ '^transaction_|^temp_buffers$'
                UNION SELECT 2, name FROM (\(Self.customNames)) AS custom (name)
                WHERE name LIKE '%.%' AND name NOT IN (SELECT name FROM pg_settings)
                AND current_setting(name, true) <> ''
            ) AS own (place, name) ORDER BY place
            """
        )
        let objects = try await query(
            "SELECT \(dialect.joined("type", "object")) FROM (\(Self.temporaryObjects)) AS own"
        ).map(SQLDialect.fields).filter { $0.count == 2 }
        // The catalogue does not show ON COMMIT DELETE ROWS, so every table that is empty now is kept empty.
        var emptying = ""
        for object in objects where object[0] == "table" {
            guard try await query("SELECT 'x' FROM \(object[1]) LIMIT 1").isEmpty else { continue }
            emptying +=
                "IF to_regclass(\(dialect.literal(object[1]))) IS NOT NULL THEN DELETE FROM \(object[1]); END IF; "
        }
        reset = """
            EXECUTE 'CLOSE ALL'; RESET ALL; \(settings.joined(separator: " "))
            FOR stale IN \(Self.preparedStatements) AND name NOT IN (\(list(try await query(Self.preparedStatements))))
            LOOP EXECUTE format('DEALLOCATE %I', stale); END LOOP;
            \(objects.isEmpty ? "DISCARD TEMP;" : Self.dropping(allBut: list(objects.map { $0[1] })) + emptying)
            """
    }

    private static func dropping(allBut names: String) -> String {
        """
        FOR stale IN SELECT format('DROP %s IF EXISTS %s CASCADE', type, object) FROM (\(temporaryObjects)) AS own
        WHERE object NOT IN (\(names)) LOOP EXECUTE stale; END LOOP;
        """
    }

    /// One statement that checks the deferred constraints, resets the session, and stores the transaction's nonce.
    ///
    /// The checks come first, because deferred triggers must see the settings of their own write. The nonce disappears
    /// if the open transaction or its connection is lost.
    func boundary(marking nonce: Int64) -> String {
        """
        DO $holdfast$ DECLARE stale TEXT; BEGIN
        SET CONSTRAINTS ALL IMMEDIATE; \(reset)
        SET LOCAL holdfast.transaction = '\(nonce)'; SET CONSTRAINTS ALL DEFERRED;
        END $holdfast$
        """
    }
}
