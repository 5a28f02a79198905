import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("Schema migrations under traffic", .throttled, .needsPython) struct MigrationTests {
    private static let tables = """
        CREATE TABLE owners (id INT PRIMARY KEY) ;; INSERT INTO owners VALUES (1) ;; \
        CREATE TABLE payments (id INT PRIMARY KEY, amount INT, note TEXT) ;; CREATE TABLE audit (amount BIGINT)
        """
    private static let common = [
        "ALTER TABLE payments ADD extra TEXT", "ALTER TABLE payments ADD kind TEXT NOT NULL DEFAULT 'card'",
        "UPDATE payments SET extra = note", "ALTER TABLE payments RENAME extra TO memo",
        "ALTER TABLE payments DROP memo", "CREATE UNIQUE INDEX by_amount ON payments (amount, id)",
        "CREATE INDEX by_note ON payments (lower(note)) WHERE amount > 0", "DROP INDEX by_note",
        "ALTER TABLE payments ADD owner INT REFERENCES owners ON DELETE CASCADE ;; UPDATE payments SET owner = 1",
        "CREATE VIEW totals AS SELECT sum(amount) AS total FROM payments", "DROP VIEW totals",
        "ALTER TABLE owners RENAME TO customers",
    ]

    @Test("on SQLite, every write is accepted and the rows stay equal") func sqlite() async throws {
        let trigger =
            "CREATE TRIGGER audited AFTER INSERT ON payments BEGIN INSERT INTO audit VALUES (new.amount); END"
        let search = """
            CREATE VIRTUAL TABLE search USING fts5(note, content = payments, content_rowid = id) ;; \
            CREATE TRIGGER indexed AFTER INSERT ON payments \
            BEGIN INSERT INTO search (rowid, note) VALUES (new.id, new.note); END ;; \
            INSERT INTO search (search) VALUES ('rebuild')
            """
        let rebuild = """
            DROP TABLE search ;; CREATE TABLE new (id INTEGER PRIMARY KEY, amount INT NOT NULL, note TEXT) ;; \
            INSERT INTO new SELECT id, amount, note FROM payments ;; DROP TABLE payments ;; \
            ALTER TABLE new RENAME TO payments ;; \(trigger) ;; \(search)
            """
        let own = [
            "ALTER TABLE payments ADD doubled INT AS (2 * amount)", search, rebuild,
            "CREATE VIRTUAL TABLE old_search USING fts4(note) ;; INSERT INTO old_search SELECT note FROM payments",
            "CREATE VIRTUAL TABLE areas USING rtree(id, low, high) ;; INSERT INTO areas SELECT id, 0, id FROM payments",
            "ALTER TABLE old_search RENAME TO archive", "ANALYZE ;; REINDEX",
        ]
        try await TestEngine.sqlite.run { d in
            try await migrate(d, [trigger] + Self.common + own)
            let all = try ids(in: d.us)
            for region in d.regions {
                #expect(try region.sql.run("SELECT rowid FROM search('paid') ORDER BY 1") == all)
            }
        }
    }

    @Test("on PostgreSQL, every write is accepted and the rows stay equal", TestEngine.needsPostgres)
    func postgres() async throws {
        let function = """
            CREATE OR REPLACE FUNCTION audited() RETURNS trigger LANGUAGE plpgsql \
            AS $$ BEGIN INSERT INTO audit VALUES (NEW.amount); RETURN NEW; END $$
            """
        let trigger = "CREATE TRIGGER audited BEFORE INSERT ON payments FOR EACH ROW EXECUTE FUNCTION audited()"
        let actions = [
            "ALTER amount TYPE BIGINT", "ALTER amount TYPE NUMERIC(12, 2)", "ALTER amount TYPE INT USING round(amount)",
            "ALTER note TYPE VARCHAR(40)", "ALTER note SET DEFAULT ''", "ALTER note DROP DEFAULT",
            "ALTER amount SET NOT NULL", "ALTER amount DROP NOT NULL", "ALTER note SET STORAGE MAIN",
            "ADD CONSTRAINT positive CHECK (amount > 0) NOT VALID", "VALIDATE CONSTRAINT positive",
            "RENAME CONSTRAINT positive TO paid", "DROP CONSTRAINT paid", "ADD UNIQUE USING INDEX by_amount",
            "ALTER CONSTRAINT payments_owner_fkey DEFERRABLE INITIALLY DEFERRED", "SET (fillfactor = 70)",
            "ADD doubled INT GENERATED ALWAYS AS (2 * amount) STORED", "ALTER doubled DROP EXPRESSION",
            "DISABLE TRIGGER audited, ENABLE TRIGGER audited", "ENABLE ROW LEVEL SECURITY", "CLUSTER ON payments_pkey",
        ]
        let own = [
            "CREATE TYPE state AS ENUM ('open') ;; ALTER TABLE payments ADD state state DEFAULT 'open'",
            "ALTER TYPE state ADD VALUE 'done'", "UPDATE payments SET state = 'done'", function,
            "CREATE SCHEMA old ;; ALTER TABLE customers SET SCHEMA old",
            "CREATE TABLE events (id INT) PARTITION BY RANGE (id) ;; CREATE TABLE early AS SELECT id FROM payments",
            "ALTER TABLE events ATTACH PARTITION early DEFAULT", "ALTER TABLE events DETACH PARTITION early",
        ]
        try await TestEngine.postgres.run { d in
            let altered = actions.map { "ALTER TABLE payments \($0)" }
            try await migrate(d, [function + " ;; " + trigger] + Self.common + altered + own)
        }
    }

    private func ids(in region: WALRegion) throws -> [String] {
        try region.sql.run("SELECT id FROM payments ORDER BY id")
    }

    /// Submits each migration between other writes; `eu` gets a new session after each one, and `us` keeps its own.
    private func migrate(_ d: WALDeployment, _ migrations: [String]) async throws {
        try await d.us.submit("tables", Self.tables + " ;; " + migrations[0])
        @Sendable func pay(_ id: Int) async throws {
            try await d.us.submit("pay\(id)", "INSERT INTO payments (id, amount, note) VALUES (\(id), \(id), 'paid')")
        }
        let isRestartDue = Lock(false)
        d.eu.faults.withLock { faults in
            faults.beforeStatement = { statement, connection in
                guard statement == "BEGIN", isRestartDue.withLock({ exchange(&$0, with: false) }) else { return }
                try connection.reconnect()
                if try connection.run("SELECT CAST(1 = 1 AS TEXT)") == ["1"] {
                    try connection.run("PRAGMA foreign_keys = ON")
                }
                throw WALRegion.Injected()
            }
        }
        for (number, migration) in migrations.enumerated().dropFirst() {
            async let concurrent: Void = pay(2 * number - 1)
            try await d.us.submit("migration\(number)", migration)
            try await concurrent
            isRestartDue.withLock { $0 = true }
            try await pay(2 * number)
        }
        try await d.settle()
        let expected = (1...2 * (migrations.count - 1)).map(String.init)
        for region in d.regions {
            #expect(try ids(in: region) == expected)
            #expect(try region.sql.run("SELECT amount FROM audit ORDER BY amount") == expected)
        }
        #expect(try await d.verify().differences.isEmpty)
    }
}
