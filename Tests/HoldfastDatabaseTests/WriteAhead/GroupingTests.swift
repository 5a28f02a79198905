import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

#if GRDB
import GRDB
import HoldfastGRDB
#endif

@Suite("The grouping of writes into transactions is invisible", .throttled, .needsPython) struct GroupingTests {
    /// Opens a connection to the database with this name.
    private typealias Connect = (_ name: String) throws -> ReplicatedDatabase.Backend
    private struct RolledBack: Error {}

    /// Adds a row with the write's number, for which `#` stands, and the value of an expression.
    private static func note(_ value: String) -> String {
        "INSERT INTO notes VALUES (#, CAST(\(value) AS TEXT)) RETURNING coalesce(value, '')"
    }

    private static let failing = "INSERT INTO notes VALUES (0, 'duplicate')"
    private static let schema = """
        CREATE TABLE notes (id INT PRIMARY KEY, value TEXT CHECK (value <> 'bad')) ;; \
        INSERT INTO notes VALUES (0, '') ;; \
        CREATE TABLE children (parent INT REFERENCES notes DEFERRABLE INITIALLY DEFERRED)
        """
    private static let common = [
        note("'plain'"), note("'bad'"), failing,
        "INSERT INTO children VALUES (#) ;; " + note("'parent'"), "INSERT INTO children VALUES (-1)",
        "SAVEPOINT own ;; DELETE FROM children ;; ROLLBACK TO own ;; " + note("(SELECT count(*) FROM children)"),
        "CREATE TEMP TABLE staging AS SELECT # AS id ;; " + note("(SELECT sum(id) FROM staging)"),
        "CREATE TEMP TABLE IF NOT EXISTS kept (id INT) ;; INSERT INTO kept VALUES (#) ;; "
            + note("(SELECT count(*) FROM kept)"),
        "CREATE TEMP VIEW latest AS SELECT max(id) AS id FROM notes ;; " + note("(SELECT id FROM latest)"),
        "CREATE TABLE extra (id INT) ;; INSERT INTO extra VALUES (#)", "DROP TABLE extra",
        note("(SELECT sum(id) FROM extra)"),
    ]

    #if GRDB
    @Test("on SQLite with GRDB", arguments: Rounds.seeds(4, thorough: 40)) func sqlite(seed: UInt64) async throws {
        let directory = try TemporaryDirectory()
        let schema = """
            CREATE TABLE depth (n INT) ;; \
            CREATE TRIGGER deeper AFTER INSERT ON depth WHEN new.n < 3 BEGIN INSERT INTO depth VALUES (new.n + 1); END
            """
        let search = "CREATE VIRTUAL TABLE IF NOT EXISTS search USING fts5(title) ;; INSERT INTO search VALUES ('moby')"
        let idioms = [
            "PRAGMA recursive_triggers = ON", "PRAGMA ignore_check_constraints = ON", "PRAGMA case_sensitive_like = ON",
            "PRAGMA defer_foreign_keys = ON", "PRAGMA recursive_triggers = ON ;; " + Self.failing,
            "PRAGMA case_sensitive_like = ON ;; INSERT OR ROLLBACK INTO notes VALUES (0, '')",
            "INSERT INTO depth VALUES (0) ;; " + Self.note("(SELECT count(*) FROM depth)"), Self.note("'a' LIKE 'A'"),
            "CREATE TEMP TRIGGER stamp AFTER INSERT ON notes BEGIN UPDATE notes SET value = # WHERE id = 0; END",
            "migrate ;; " + Self.note("(SELECT count(*) FROM sqlite_master)"), "migrate ;; " + Self.failing,
            "SAVEPOINT own ;; migrate ;; ROLLBACK TO own",
            "DROP TABLE setting", search, search + " ;; " + Self.failing, "DROP TABLE search",
            Self.note("(SELECT count(*) FROM search('moby'))"),
        ]
        try await check(
            seed: seed,
            schema: schema,
            idioms: idioms,
            own: Self.note("(SELECT * FROM own) || (SELECT * FROM pragma_legacy_alter_table)")
        ) { name in
            var configuration = Configuration()
            configuration.prepareDatabase {
                try $0.execute(sql: "PRAGMA legacy_alter_table = ON; CREATE TEMP VIEW own AS SELECT 'own'")
            }
            return try .grdb(path: directory.appending(name), configuration: configuration) { db, write in
                var rows: [String] = []
                for step in write.valueText.split(separator: " ;; ") {
                    guard step == "migrate" else {
                        rows = try String.fetchAll(db, sql: String(step))
                        continue
                    }
                    if try !db.tableExists("setting") { try db.create(table: "setting") { $0.column("value") } }
                    // GRDB now caches that the table exists, which is wrong if the write is rolled back.
                    rows = ["\(try db.tableExists("setting"))"]
                }
                return rows.first.map { Array($0.utf8) }
            }
        }
    }
    #endif

    @Test("on PostgreSQL", TestEngine.needsPostgres, arguments: Rounds.seeds(1, thorough: 12))
    func postgres(seed: UInt64) async throws {
        let server = try PostgresServer()
        let places = try ["alone", "grouped"].map { ($0, try DatabaseConnection(try server.database($0))) }
        let actor = "coalesce(nullif(current_setting('app.actor', true), ''), 'nobody')"
        for (_, database) in places {
            try database.run("CREATE TABLE home (region TEXT DEFAULT current_setting('app.region'))")
        }
        for statement in ["CREATE ROLE clerk", "GRANT pg_read_all_data, pg_write_all_data TO clerk"] {
            try places[0].1.run(statement)
        }
        let schema = """
            CREATE TYPE mood AS ENUM ('m0') ;; CREATE SCHEMA other ;; CREATE TABLE other.notes (id INT, value TEXT) ;; \
            CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
            UPDATE notes SET value = left(value, 99) || \(actor) WHERE id = 0; RETURN NULL; END $$ ;; \
            CREATE CONSTRAINT TRIGGER stamp AFTER INSERT ON children INITIALLY DEFERRED \
            FOR EACH ROW EXECUTE FUNCTION stamp()
            """
        let prepared = "PREPARE add AS INSERT INTO children VALUES (0) ;; EXECUTE add"
        let idioms = [
            "SET LOCAL app.actor = 'ann#' ;; INSERT INTO children VALUES (0)", "SET app.actor = 'bob'",
            Self.note(actor),
            "SET LOCAL ROLE clerk ;; " + Self.note("current_user"), "SET SESSION AUTHORIZATION clerk",
            Self.note("current_user || session_user"), "SET LOCAL search_path = other ;; " + Self.note("'other'"),
            "SET LOCAL TimeZone = 'Europe/Berlin'", "RESET ALL", "SET CONSTRAINTS ALL IMMEDIATE",
            "CREATE TEMP TABLE import ON COMMIT DROP AS SELECT # AS id ;; " + Self.note("(SELECT id FROM import)"),
            "DECLARE ids CURSOR FOR SELECT id FROM notes ORDER BY id DESC ;; FETCH ids",
            "DECLARE ids CURSOR WITH HOLD FOR SELECT # ;; FETCH ids", "ALTER TABLE notes ALTER value SET DEFAULT '#'",
            prepared, prepared + " ;; \(Self.failing) ;; DEALLOCATE add", "ALTER TYPE mood ADD VALUE 'm#'",
            Self.note("enum_last(CAST(NULL AS mood))"),
        ]
        // With odd seeds, the connection has a temporary table of its own, which changes how the others are dropped.
        let table = seed % 2 == 0 ? "" : "INSERT INTO own VALUES (#) ;; "
        let value =
            "current_setting('TimeZone') || (SELECT max(region) FROM home)"
            + (table.isEmpty ? "" : " || (SELECT count(*) FROM own)")
        let own = table + "INSERT INTO home DEFAULT VALUES ;; EXECUTE own ;; " + Self.note(value)
        try await check(seed: seed, schema: schema, idioms: idioms, own: own) { name in
            let database = try #require(places.first { $0.0 == name }).1
            try database.reconnect()
            for statement in ["SET TimeZone = 'Asia/Tokyo'", "SET app.region = 'here'", "PREPARE own AS SELECT 1"] {
                try database.run(statement)
            }
            if !table.isEmpty { try database.run("CREATE TEMP TABLE own (id INT) ON COMMIT DELETE ROWS") }
            return ReplicatedDatabase.Backend(connection: database.backend.connection) { write in
                try await beside {
                    try write.valueText.split(separator: " ;; ").map { try database.run(String($0)) }.last?.first.map {
                        Array($0.utf8)
                    }
                }
            }
        }
        withExtendedLifetime(server) {}
    }

    /// Applies a random log with a new connection for each write, and again in groups on one connection.
    ///
    /// `own`: A write that fails if the reset has removed the session state that `connect` sets up.
    private func check(seed: UInt64, schema: String, idioms: [String], own: String, connect: Connect)
        async throws
    {
        var random = SplitMix64(seed: seed)
        let all = Self.common + idioms + [own]
        let texts = zip(1..., [Self.schema, schema] + (all + all).shuffled(using: &random) + [own]).map {
            $1.replacing("#", with: String($0))
        }
        var log: [(entry: WALEntry, isAccepted: Bool)] = []
        for (number, text) in texts.enumerated() {
            let cursor = DatabaseCursor(position: log.last { $0.isAccepted }?.entry.position ?? WALPosition())
            let entry = WALEntry(.put([], Array(text.utf8)), request: "\(number)", origin: "us", after: cursor, at: 0)
            let isAccepted = try? await WALConnection("us", try connect("alone"), time: SystemTime()).transaction {
                transaction in
                guard case .applied(let one) = try await transaction.apply(entry, isNew: true) else { return false }
                try await transaction.save([one])
                return true
            }
            log.append((entry, isAccepted == true))
        }
        try #require(log[1].isAccepted && log.last?.isAccepted == true && log.count { $0.isAccepted } > log.count / 2)

        let (grouped, context) = (
            WALConnection("us", try connect("grouped"), time: SystemTime()), Comment("seed \(seed)")
        )
        var rest = log[...]
        while !rest.isEmpty {
            let group = rest.prefix(Int.random(in: 1...12, using: &random))
            rest = rest.dropFirst(group.count)
            // The primary attempts every request, and may lose its role before it can commit them.
            try? await grouped.transaction { transaction in
                for (entry, _) in group { _ = try await transaction.apply(entry, isNew: true) }
                throw RolledBack()
            }
            let delivery = WALDelivery(to: "us", log: 0, .entries(group.filter(\.isAccepted).map(\.entry)))
            try #require(try await grouped.receive(delivery).matchesLog, context)
        }
        let alone = try connect("alone")
        for query in [
            "SELECT id || ' ' || coalesce(value, '') FROM notes", "SELECT 'x' || parent FROM children",
            "SELECT id_base64 || ' ' || result_base64 FROM holdfast_results",
        ] {
            let (expected, found) = (try await alone.connection(query), try await grouped.backend.connection(query))
            #expect(found.sorted() == expected.sorted(), context)
        }
    }
}
