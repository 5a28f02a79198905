import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("SQLite's foreign keys under write-ahead replication", .throttled, .needsPython) struct SQLiteForeignKeyTests {
    private static let rebuild = """
        PRAGMA foreign_keys = OFF ;; CREATE TABLE new (id TEXT PRIMARY KEY, n INT NOT NULL) ;; \
        INSERT INTO new SELECT * FROM items ;; DROP TABLE items ;; ALTER TABLE new RENAME TO items
        """

    @Test("an old orphan blocks no write, and a write that could not commit is rejected") func orphans() async throws {
        try await WALDeployment.run { d in
            try await d.us.submit(
                "schema",
                """
                CREATE TABLE jobs (item TEXT REFERENCES items, deferred_until TEXT) ;; \
                CREATE TABLE late (item TEXT REFERENCES items DEFERRABLE INITIALLY DEFERRED)
                """
            )
            try await d.settle()
            for region in d.regions {
                for table in ["jobs", "late"] { try region.sql.run("INSERT INTO \(table) (item) VALUES ('gone')") }
            }
            try await d.us.submit("a", "INSERT INTO late VALUES ('a') ;; " + WALRegion.count("a"))
            for sql in [
                "UPDATE late SET item = 'other' WHERE item = 'gone'", Self.rebuild,
                "PRAGMA defer_foreign_keys = ON ;; INSERT INTO jobs VALUES ('nobody', NULL)",
            ] { await #expect(throws: DeferredConstraintViolation.self, "\(sql)") { try await d.us.submit("b", sql) } }
            try await d.expectEqual("a=1", "first=1")
        }
    }

    @Test("a table rebuild is refused unless it keeps the child rows") func rebuilds() async throws {
        try await WALDeployment.run { d in
            let renaming =
                "ALTER TABLE items RENAME TO old ;; CREATE TABLE items AS SELECT * FROM old ;; DROP TABLE old"
            let saving = """
                CREATE TEMP TABLE saved AS SELECT * FROM parts ;; DELETE FROM parts ;; \(Self.rebuild) ;; \
                INSERT INTO parts SELECT * FROM saved ;; DROP TABLE saved
                """
            for action in ["CASCADE", "SET NULL", "SET DEFAULT"] {
                try await d.us.submit(
                    action,
                    """
                    DROP TABLE IF EXISTS parts ;; CREATE TABLE parts (item TEXT REFERENCES Items ON DELETE \(action)) ;; \
                    INSERT INTO parts VALUES ('first'), ('first'), ('first')
                    """
                )
                for sql in [Self.rebuild, renaming] {
                    let error = await #expect(throws: CascadingDrop.self) { try await d.us.submit("unsafe", sql) }
                    #expect(error?.child == "parts" && error?.rows == 3, "\(action)")
                }
                try await d.us.submit("safe \(action)", saving)
                try await d.us.submit("other \(action)", "ALTER TABLE parts ADD x ;; DELETE FROM parts WHERE rowid = 1")
                try await d.settle()
                for region in d.regions { #expect(try region.sql.run("SELECT item FROM parts") == ["first", "first"]) }
            }
        }
    }
}
