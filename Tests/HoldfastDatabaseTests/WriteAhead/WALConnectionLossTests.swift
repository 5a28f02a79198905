import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("A database connection that is lost between any two statements", .throttled, .needsPython)
struct WALConnectionLossTests {
    @Test("on SQLite, the databases end equal or the right region is reported") func sqlite() async throws {
        try await TestEngine.sqlite.run { try await dropEverywhere($0, stride: Rounds.count(4, large: 1)) }
    }

    @Test("on PostgreSQL, the databases end equal or the right region is reported", TestEngine.needsPostgres)
    func postgres() async throws { try await TestEngine.postgres.run { try await dropEverywhere($0, stride: 1) } }

    @Test("the same holds behind pgbouncer", TestEngine.needsPostgres, arguments: ["session", "transaction"])
    func pooled(mode: String) async throws {
        try await TestEngine.pooled(mode).run { try await dropEverywhere($0, stride: Rounds.count(3, thorough: 1)) }
    }

    private func dropEverywhere(_ d: WALDeployment, stride: Int) async throws {
        var random = SplitMix64(seed: Rounds.seed(0))
        var (items, drops) = (["first=1"], 0)
        for (region, isReported) in [(d.us, false), (d.us, true), (d.eu, false), (d.eu, true)].shuffled(using: &random)
        {
            for step in sequence(first: Int.random(in: 0..<stride, using: &random), next: { $0 + stride }) {
                drops += 1
                let names = ["a\(drops)", "b\(drops)"]
                items = (items + names.map { "\($0)=1" }).sorted()
                let sent = try await write(names, in: d, dropping: region, before: step, isReported: isReported)
                let context: Comment =
                    "seed \(Rounds.seed(0)), \(region.name), reported \(isReported), \(sent.suffix(2))"
                for other in d.regions where other !== region { try #require(try other.items == items, context) }
                try #require(try region.requests == d.ap.requests, context)
                if try region.items != items {
                    // Holdfast can guard only its own statements.
                    try #require(!isReported && sent.last?.hasPrefix("INSERT INTO items") == true, context)
                    try await until { try await d.comparison.outvoted == [region.name] }
                    try region.sql.run("UPDATE items SET n = 1")
                    try #require(try await d.verify().differences.isEmpty, context)
                }
                // The last statements of a write are this one, its COMMIT, and the read that confirms it.
                if sent.dropLast(2).contains(where: { $0.hasPrefix("INSERT INTO holdfast_requests") }) { break }
            }
        }
        #expect(drops * stride >= 40)
        #expect(try await d.verify().differences.isEmpty)
    }

    /// Replicates one write, and returns the region's statements up to the one that met a new connection.
    private func write(
        _ names: [String],
        in d: WALDeployment,
        dropping region: WALRegion,
        before step: Int,
        isReported: Bool
    ) async throws -> [String] {
        let sent = Lock<[String]>([])
        region.faults.withLock { faults in
            faults.beforeStatement = { statement, connection in
                guard sent.withLock({ $0.count <= step }) else { return }
                defer { sent.withLock { $0.append(statement) } }
                guard sent.withLock({ $0.count == step }) else { return }
                try connection.reconnect()
                if isReported { throw WALRegion.Injected() }
            }
        }
        try await d.us.submit(names[0], names.map(WALRegion.count).joined(separator: " ;; "))
        try await until { sent.withLock { $0.count > step } }
        try await d.settle()
        // Let the probe that follows an error pass, so that the next drop hits the next write.
        try await until { !region.database.connection.health.isSuspect }
        return sent.withLock { $0 }
    }
}
