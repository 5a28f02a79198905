#if GRDB
import GRDB
import Holdfast
import HoldfastGRDB
import HoldfastTesting
import TestSupport
import Testing

@Suite("The backend for GRDB", .throttled, .needsPython) struct GRDBTests {
    @Test("it passes the conformance suite") func conformance() async throws {
        let directory = try TemporaryDirectory()
        let suite = ConnectionConformance { try .grdb(path: directory.appending("data")) { _, _ in nil } }
        for test in suite.cases { try await test.run() }
    }

    @Test("as the primary, it returns results, rejects violations, and keeps the same rows as another driver")
    func primary() async throws {
        let directory = try TemporaryDirectory()
        let backend = try ReplicatedDatabase.Backend.grdb(path: directory.appending("us")) { db, write in
            try String.fetchAll(db, sql: write.valueText).first.map { Array($0.utf8) }
        }
        let settings: WALRegion.Settings = { if $0 == "us" { $1 = backend } }
        try await WALDeployment.run(databases: directory.appending, settings: settings) { d in
            let sql = "INSERT INTO items VALUES ('a', 1) RETURNING id"
            let done = try await d.us.database.execute(
                request: "a",
                key: "k",
                value: sql.utf8,
                timeoutMilliseconds: 600_000
            )
            #expect(done.result == Array("a".utf8))
            await #expect(throws: DatabaseError.self) { try await d.us.submit("b", sql) }
            try await d.us.submit("c", "CREATE TABLE late (item REFERENCES items DEFERRABLE INITIALLY DEFERRED)")
            try await d.settle()
            for region in d.regions { try region.sql.run("INSERT INTO late VALUES ('an old orphan')") }
            try await d.us.submit("d")
            await #expect(throws: DeferredConstraintViolation.self) {
                try await d.us.submit("e", "UPDATE late SET item = 1")
            }
            try await d.expectEqual("a=1", "d=1", "first=1")
            #expect(try await d.verify().differences.isEmpty)
        }
    }
}
#endif
