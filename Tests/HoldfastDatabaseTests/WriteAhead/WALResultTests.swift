import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The results of writes, and the expiry of request IDs", .throttled, .needsPython) struct WALResultTests {
    private static let settings: WALRegion.Settings = { $1.requestRetentionMilliseconds = 86_400_000 }

    @Test("on SQLite, a request keeps its result in every region until it expires") func sqlite() async throws {
        try await TestEngine.sqlite.run(settings: Self.settings, check)
    }

    @Test("on PostgreSQL, a request keeps its result in every region until it expires", TestEngine.needsPostgres)
    func postgres() async throws { try await TestEngine.postgres.run(settings: Self.settings, check) }

    private func check(_ d: WALDeployment) async throws {
        let next = WALRegion.count("seat") + " RETURNING 'seat ' || n"
        func execute(_ region: WALRegion, _ id: String, _ sql: String) async throws -> String {
            let done = try await region.database.execute(
                request: id,
                key: "k",
                value: sql.utf8,
                timeoutMilliseconds: 600_000
            )
            return (done.result.map { String(decoding: $0, as: UTF8.self) } ?? "nil")
                + (done.isRepeated ? " again" : "")
        }
        #expect(try await [execute(d.us, "a", next), execute(d.us, "b", next)] == ["seat 1", "seat 2"])
        #expect(try await execute(d.us, "empty", "SELECT ''") == "")
        let large = String(repeating: "x", count: ReplicatedDatabase.Backend.resultSizeMax + 1)
        #expect(await code { try await execute(d.us, "large", "\(next) ;; SELECT '\(large)'") } == .tooLarge)
        try await d.controller.demoteAndPromote("us", to: "eu")
        try await d.eu.write("c")
        try await d.settle()
        for region in d.regions {
            for (id, expected) in [("a", "seat 1 again"), ("empty", " again"), ("c", "nil again")] {
                // A secondary whose connection is busy refers the client to the primary.
                try await region.expectSoon { (try? await execute(region, id, next)) == expected }
            }
        }
        #expect(await code { try await execute(d.ap, "unknown", next) } == .notLeader)

        let kept = try d.eu.requests.filter { $0 != "YQ==" }
        for region in d.regions {
            for table in ["holdfast_results", "holdfast_requests"] {
                try region.sql.run("UPDATE \(table) SET seen_ms = 1 WHERE id_base64 = 'YQ=='")
            }
            try region.sql.run(
                "\(WALRegion.numbers(2500)) INSERT INTO holdfast_requests SELECT 'old' || i, 1, 0 FROM s"
            )
        }
        for region in d.regions {
            try await region.expectSoon { try region.requests == kept }
            // A sweep that overlapped the updates above can have seen only the second, and leaves the result to the next.
            try await region.expectSoon { try region.sql.run("SELECT id_base64 FROM holdfast_results").count == 2 }
        }
        #expect(try await [execute(d.eu, "a", next), execute(d.eu, "b", next)] == ["seat 3", "seat 2 again"])
    }
}
