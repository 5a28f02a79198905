import Holdfast
import HoldfastPlatform
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("The reset of a PostgreSQL session", .throttled, .needsPython, TestEngine.needsPostgres)
struct PostgresResetTests {
    /// A region's connection, which a test can replace, and the statements that were sent on it.
    private final class Service: Sendable {
        let database: Lock<DatabaseConnection>
        let sent = Lock<[String]>([])
        let connection: WALConnection

        init(_ place: String, onConnect: String...) throws {
            let first = try DatabaseConnection(place)
            for statement in onConnect { try first.run(statement) }
            database = Lock(first)
            let query: RegionService.Query = { [database, sent] statement in
                sent.withLock { $0.append(statement) }
                return try await database.withLock { $0 }.backend.connection(statement)
            }
            let backend = ReplicatedDatabase.Backend(connection: query) { write in
                var rows: [String] = []
                for step in write.valueText.split(separator: " ;; ") { rows = try await query(String(step)) }
                return rows.first.map { Array($0.utf8) }
            }
            connection = WALConnection("us", backend, time: SystemTime())
        }

        /// Commits a write, and returns its result; throws if it is rejected.
        @discardableResult
        func write(_ text: String) async throws -> String {
            try await connection.transaction { transaction in
                let write = NewWrite.put([], Array(text.utf8))
                let entry = WALEntry(write, request: "request", origin: "us", after: transaction.cursor, at: 0)
                switch try await transaction.apply(entry, isNew: true) {
                case .applied(let one):
                    try await transaction.save([one])
                    return String(decoding: one.result ?? [], as: UTF8.self)
                case .rejected(let error), .postponed(let error): throw error
                }
            }
        }

        /// Loses the connection, lets a statement fail, and continues on a new one.
        func reconnect(to place: String, onConnect: String...) async throws {
            database.withLock { $0 }.kill()
            await #expect(throws: (any Error).self) { try await write("SELECT 1") }
            let next = try DatabaseConnection(place)
            for statement in onConnect { try next.run(statement) }
            database.withLock { $0 = next }
        }
    }

    private func withDatabase(_ body: (String) async throws -> Void) async throws {
        let server = try PostgresServer()
        let place = try server.database("data")
        let admin = try DatabaseConnection(place)
        for statement in ReplicatedDatabase.schema + [
            "CREATE ROLE clerk", "CREATE ROLE first LOGIN IN ROLE pg_read_all_data, pg_write_all_data, clerk",
            "CREATE ROLE second LOGIN IN ROLE pg_read_all_data, pg_write_all_data",
            "CREATE FUNCTION pepper() RETURNS TEXT LANGUAGE sql AS $$ SELECT current_setting('app.pepper') $$",
        ] {
            try admin.run(statement)
        }
        try await body(place)
        withExtendedLifetime(server) {}
    }

    @Test("its text is constant and has no option of the connection, and a probe does not run it") func text()
        async throws
    {
        try await withDatabase { place in
            // Only the owner of the schema may create the procedure.
            for (user, form) in [("first", "DO "), ("test", "CALL ")] {
                let service = try Service(place + " user=\(user) options=-capp.pepper=s3cret")
                try await service.write("SET app.pepper = 'other'")
                #expect(try await service.write("SELECT pepper()") == "s3cret")
                let sent = service.sent.withLock { exchange(&$0, with: []) }
                #expect(!sent.contains { $0.contains("s3cret") })
                #expect(Set(sent.filter { $0.hasPrefix("DO ") || $0.hasPrefix("CALL ") }).count == 1)
                #expect(sent.contains { $0.hasPrefix(form) })
                try await service.connection.transaction { _ in }
                #expect(!service.sent.withLock { $0 }.contains { $0.hasPrefix(form) })
            }
        }
    }

    @Test("it rejects no valid write, whatever that leaves behind") func leftovers() async throws {
        let writes = [
            "RESET ALL", "DISCARD TEMP", "SET LOCAL search_path = ''", "SET LOCAL ROLE clerk",
            "SET LOCAL standard_conforming_strings = off", "SET SESSION AUTHORIZATION clerk",
            "CREATE TEMP TABLE staging (id INT GENERATED ALWAYS AS IDENTITY, other SERIAL PRIMARY KEY)",
            "CREATE TEMP TABLE parts (id INT) PARTITION BY LIST (id) ;; CREATE TEMP TABLE part PARTITION OF parts DEFAULT",
            "CREATE TEMP TABLE pair (a INT, b INT) ;; CREATE STATISTICS pg_temp.both ON a, b FROM pair",
            "CREATE TYPE pg_temp.point2 AS (x INT) ;; CREATE DOMAIN pg_temp.small AS INT",
            "CREATE TYPE pg_temp.span AS RANGE (subtype = TEXT)",
            "CREATE FUNCTION pg_temp.one(INT) RETURNS INT LANGUAGE sql AS 'SELECT 1'",
            "REVOKE ALL ON SCHEMA public FROM PUBLIC ;; SET LOCAL ROLE clerk",
        ]
        try await withDatabase { place in
            let service = try Service(
                place,
                onConnect: "CREATE TEMP TABLE own (id INT)",
                "SET app.pepper = '$holdfast$'"
            )
            for write in writes + writes { try await service.write(write) }
            #expect(try await service.write("SELECT pepper()") == "$holdfast$")
        }
    }

    @Test("the loss of the language shows at the next write, and not only after a reconnect") func language()
        async throws
    {
        try await withDatabase { place in
            let admin = try DatabaseConnection(place)
            try admin.run("GRANT CREATE ON SCHEMA public TO first")
            let service = try Service(place + " user=first")
            try await service.write("SELECT 1")
            #expect(service.sent.withLock { $0 }.contains { $0.hasPrefix("CALL ") })
            try admin.run("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC")
            let error = await #expect(throws: (any Error).self) { try await service.write("SELECT 1") }
            #expect(String(describing: error).contains("permission denied for language plpgsql"))
            try admin.run("GRANT USAGE ON LANGUAGE plpgsql TO first")
            #expect(try await service.write("SELECT 'applied'") == "applied")
        }
    }

    @Test("after a reconnect, it keeps the settings for the same user, and takes those of another one") func reconnect()
        async throws
    {
        let state =
            "SELECT concat_ws(' ', session_user, current_setting('role'), pepper(), current_setting('TimeZone'))"
        try await withDatabase { place in
            let first = place + " user=first"
            let service = try Service(first, onConnect: "SET app.pepper = 'old'", "SET TimeZone = 'Asia/Tokyo'")
            #expect(try await service.write(state) == "first none old Asia/Tokyo")
            // Behind a pooler, another client can have changed the settings of the new session.
            try await service.reconnect(to: first, onConnect: "SET app.pepper = 'foreign'")
            try await service.write("SET ROLE clerk")
            #expect(try await service.write(state) == "first none old Asia/Tokyo")
            try await service.reconnect(to: place + " user=second options='-capp.pepper=option -cTimeZone=UTC'")
            try await service.write("SET app.pepper = 'other'")
            #expect(try await service.write(state) == "second none option UTC")
        }
    }
}
