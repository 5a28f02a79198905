private import HoldfastBytes

/// The PL/pgSQL that runs between two writes: it checks the deferred constraints, and resets the session.
///
/// PostgreSQL compiles a block each time, which takes longer than a small write, so the code is stored as a procedure
/// where the service may create one.
enum PostgresReset {
    /// The names of the objects that the reset keeps.
    struct Objects: Sendable {
        var statements: [String]
        var temporary: [String]
        var emptyTables: [String] = []
    }

    /// The session's temporary objects, except for parts of others, such as the sequence of an identity column.
    ///
    /// Their names leave out the schema, which is another one after a reconnect.
    static let temporaryObjectsQuery = """
        SELECT replace(type, ' object', '') AS type, regexp_replace(identity, '^pg_temp[_0-9]*', 'pg_temp') AS object
        FROM pg_depend AS member, pg_identify_object(classid, objid, 0)
        WHERE refclassid = CAST('pg_namespace' AS regclass) AND refobjid = pg_my_temp_schema() AND objid <> 0
        AND NOT EXISTS (
            SELECT FROM pg_depend WHERE (classid, objid, objsubid, deptype) = (member.classid, member.objid, 0, 'i')
            AND (refclassid, refobjid) <> (classid, objid)
        )
        """
    /// The function behind the view `pg_prepared_statements` takes half as long to plan.
    static let preparedStatementsQuery = "SELECT name FROM pg_prepared_statement() WHERE from_sql"

    private static let parameters = ["own_names", "own_values", "own_statements", "own_objects", "empty_tables"]
    /// The checks come first, because deferred triggers must see the settings of their own write.
    ///
    /// PostgreSQL checks the privilege for the language only in a block, which a session uses after each error. Without
    /// the same check here, a region that has lost the privilege would seem healthy, and fail at its next reconnect.
    private static let body = """
        DECLARE stale TEXT; BEGIN
        SET CONSTRAINTS ALL IMMEDIATE; EXECUTE 'CLOSE ALL'; RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL;
        FOR i IN 1 .. cardinality(own_names) LOOP stale := set_config(own_names[i], own_values[i], false); END LOOP;
        IF NOT has_language_privilege('plpgsql', 'USAGE') THEN
            RAISE insufficient_privilege USING MESSAGE = 'permission denied for language plpgsql';
        END IF;
        FOR stale IN \(preparedStatementsQuery) LOOP
            IF stale <> ALL (own_statements) THEN EXECUTE format('DEALLOCATE %I', stale); END IF;
        END LOOP;
        IF cardinality(own_objects) = 0 THEN DISCARD TEMP; ELSE
            FOR stale IN SELECT format('DROP %s IF EXISTS %s CASCADE', type, object) FROM (\(temporaryObjectsQuery)) AS own
            WHERE object <> ALL (own_objects) LOOP EXECUTE stale; END LOOP;
            FOREACH stale IN ARRAY empty_tables LOOP
                IF to_regclass(stale) IS NOT NULL THEN EXECUTE 'DELETE FROM ' || stale; END IF;
            END LOOP;
        END IF;
        SET CONSTRAINTS ALL DEFERRED;
        END
        """
    /// The name depends on the body, so that processes of different releases can share a database.
    private static let name = {
        let bytes = Array(body.utf8)
        return "holdfast_reset_" + String(XXH3.hash64(bytes.span) >> 32, radix: 16)
    }()

    static func statement(calling procedure: String?, settings: [String: String], keeping own: Objects) -> String {
        // The session's user and then its role come last, because they may lack the right to the other settings.
        let last = ["session_authorization", "role"]
        let names = settings.keys.filter { !last.contains($0) }.sorted() + last.filter(settings.keys.contains)
        let arguments = [names, names.compactMap { settings[$0] }, own.statements, own.temporary, own.emptyTables].map {
            $0.isEmpty ? "'{}'" : "ARRAY[\($0.map(SQLDialect.postgres.literal).joined(separator: ", "))]"
        }
        if let procedure { return "CALL \(procedure)(\(arguments.joined(separator: ", ")))" }
        let variables = zip(parameters, arguments).map { "\($0) TEXT[] := \($1);" }.joined(separator: " ")
        return "DO $holdfast$ DECLARE \(variables) BEGIN \(body); END $holdfast$"
    }

    /// Creates the procedure beside Holdfast's tables if it is missing, and returns its qualified name.
    ///
    /// - Returns: Nil if it cannot be created, or if not every role that a write may leave behind could call it.
    static func findOrCreateProcedure(_ query: RegionService.Query) async throws -> String? {
        let schema = """
            FROM pg_namespace AS n
            WHERE n.oid = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('holdfast_position'))
            AND has_schema_privilege('public', n.oid, 'USAGE')
            """
        let (qualified, stored) = (
            "format('%I.\(name)', nspname)",
            "SELECT FROM pg_proc AS p WHERE pronamespace = n.oid AND proname = '\(name)'"
        )
        let missing = try await query(
            "SELECT \(qualified) \(schema) AND has_schema_privilege(n.oid, 'CREATE') AND NOT EXISTS (\(stored))"
        )
        if let procedure = missing.first {
            let list = parameters.map { "\($0) TEXT[]" }.joined(separator: ", ")
            // This fails if another process has just created it, and the reset works without it in any case.
            _ = try? await query(
                "CREATE PROCEDURE \(procedure)(\(list)) LANGUAGE plpgsql AS $holdfast$\(body)$holdfast$"
            )
        }
        let isUsable = """
            prosrc = $holdfast$\(body)$holdfast$ AND NOT prosecdef
            AND has_function_privilege('public', p.oid, 'EXECUTE')
            """
        return try await query("SELECT \(qualified) \(schema) AND EXISTS (\(stored) AND \(isUsable))").first
    }
}
