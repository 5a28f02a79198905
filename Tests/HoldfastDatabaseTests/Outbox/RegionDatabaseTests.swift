import Glibc
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("A region's outbox and ledger in real databases", .timeout(minutes: 20), .throttled, .needsPython)
struct RegionDatabaseTests {
    private enum Engine { case sqlite, postgres }

    private static let postgres = ConditionTrait.integration(needs: "PostgreSQL and Python's psycopg")

    /// Runs `body` with the places of empty databases.
    private func withDatabases(_ engine: Engine, _ names: [String], _ body: ([String]) async throws -> Void)
        async throws
    {
        let (directory, server) = (try TemporaryDirectory(), engine == .postgres ? try PostgresServer() : nil)
        try await body(try names.map { try server?.database($0) ?? directory.appending($0) })
        withExtendedLifetime((directory, server)) {}
    }

    @Test("on SQLite, after a kill at any step, each request has one effect in each region")
    func killedOnSQLite() async throws { try await killed(.sqlite) }

    @Test("on PostgreSQL, after a kill at any step, each request has one effect in each region", Self.postgres)
    func killedOnPostgres() async throws { try await killed(.postgres) }

    private func killed(_ engine: Engine) async throws {
        try await withDatabases(engine, ["us", "eu"]) { places in
            let (databases, directory) = (try places.map { try RegionDatabase($0) }, try TemporaryDirectory())
            func run(_ step: Int, killedAt: Int, _ requests: [String]) async throws -> Tool.Outcome {
                let words = ["region", directory.appending("\(step)")] + places + ["\(killedAt)"] + requests
                return try await Tool.runBeside(words, program: Tool.worker)
            }
            // The rounds take longer on PostgreSQL, and the steps are the same.
            for step in Rounds.sample(1...200, step: engine == .postgres ? 5 : Rounds.count(3, large: 1)) {
                for database in databases { try database.clear() }
                let first = try await run(step, killedAt: step, ["a"])
                guard first.isSignalled else {
                    // Six statements save a write, three relay it, and six apply it.
                    #expect(first.status == 0 && step > 15, "step \(step): \(first.errorOutput)")
                    return
                }
                // The client has got no answer, so it repeats its request.
                let second = try await run(step, killedAt: 0, ["a", "b"])
                try #require(
                    first.status == SIGKILL && second.status == 0,
                    "step \(step): \(first.errorOutput)\(second.errorOutput)"
                )
                #expect(try databases.map { try $0.effects() } == [["a", "b"], ["a", "b"]], "step \(step)")
            }
            Issue.record("The worker has more steps than this test expects.")
        }
    }

    @Test("on SQLite, a request that two regions have taken has one effect in all three")
    func repeatedOnSQLite() async throws { try await repeated(.sqlite) }

    @Test("on PostgreSQL, a request that two regions have taken has one effect in all three", Self.postgres)
    func repeatedOnPostgres() async throws { try await repeated(.postgres) }

    private func repeated(_ engine: Engine) async throws {
        let regions: [RegionID] = ["us", "eu", "ap"]
        try await withDatabases(engine, regions.map(\.rawValue)) { places in
            let databases = try places.map { try RegionDatabase($0) }
            var saved: [[OutstandingWrite]] = []
            for (index, own) in ["only us", "only eu"].enumerated() {
                for request in ["both", own] { #expect(try await databases[index].take(request)) }
                #expect(try await !databases[index].take("both"))
                try await OutboxTable.relay(from: regions[index], query: databases[index].outbox) { saved.append($0) }
            }
            #expect(saved.map { $0.map(\.request) } == [["both", "only us"], ["both", "only eu"]])
            try await databases[0].apply(saved[1])
            try await databases[1].apply(saved[0])
            // The third region gets both in one batch, and then the client's request too.
            try await databases[2].apply(saved[1] + saved[0])
            #expect(try await !databases[2].take("both"))
            for database in databases { #expect(try database.effects() == ["both", "only eu", "only us"]) }
        }
    }

    @Test("an ID without bytes, or with too many, is refused before anything is saved") func invalid() async throws {
        let directory = try TemporaryDirectory()
        let database = try RegionDatabase(directory.appending("us"))
        for id in ["", String(repeating: "é", count: 128)] {
            #expect(await code { try await database.take(id) } == .invalidConfiguration)
        }
        #expect(try await database.take(String(repeating: "x", count: 255)))
        #expect(try database.saved() == 1 && database.effects().count == 1)
    }
}
