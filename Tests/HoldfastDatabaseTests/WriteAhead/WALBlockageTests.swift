import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("A primary that confirms no writes is reported", .throttled, .needsPython) struct WALBlockageTests {
    @Test("failures add up until a write is confirmed, or the writer has been idle") func series() {
        var blockage = WriterBlockage()
        func age(after outcome: WriterBlockage.Outcome, during time: ClosedRange<Int64>) -> Int64 {
            blockage.beginTransaction(at: time.lowerBound)
            blockage.endTransaction(outcome, at: time.upperBound)
            return blockage.milliseconds(at: time.upperBound)
        }
        #expect(age(after: .failed, during: 0...2000) == 2000)
        #expect(age(after: .inconclusive, during: 3000...3001) == 2000)
        #expect(age(after: .failed, during: 5000...30_000) == 30_000)
        #expect(blockage.milliseconds(at: 40_000) == 30_000)
        #expect(blockage.milliseconds(at: 40_001) == 0)
        #expect(age(after: .failed, during: 50_000...52_000) == 2000)
        #expect(age(after: .confirmed, during: 53_000...54_000) == 0)
    }

    @Test("a lock is reported with any lock timeout, until it is released", TestEngine.needsPostgres)
    func lockedPrimary() async throws {
        try await TestEngine.postgres.run { d in
            for timeout in [0, 1] {
                try lockItems(in: d.us)
                async let index = d.us.submit("timeout \(timeout)", update(lockTimeout: timeout))
                defer { _ = try? d.us.sql.run("ROLLBACK") }
                try await d.us.expectSoon { try await blockedRegions(d) == ["us"] }
                try d.us.sql.run("ROLLBACK")
                _ = try await index
                try await d.us.expectSoon { try await blockedRegions(d).isEmpty }
            }
            try await d.expectEqual("first=3")
        }
    }

    @Test("a secondary retries after a lock timeout, and is blocked only once promoted", TestEngine.needsPostgres)
    func lockedSecondary() async throws {
        try await TestEngine.postgres.run { d in
            try lockItems(in: d.eu)
            try await d.us.submit("a", update(lockTimeout: 1))
            try await until { try await d.controller.statistics().contains { $0.attempts >= WALState.stuckAttempts } }
            #expect(try await !blockedRegions(d).contains("eu"))
            try await d.controller.demoteAndPromote("us", to: "eu", force: true)
            try await d.eu.expectSoon { try await blockedRegions(d) == ["eu"] }
            try d.eu.sql.run("ROLLBACK")
            try await d.expectEqual("first=2")
            try await d.eu.expectSoon { try await blockedRegions(d).isEmpty }
        }
    }

    @Test("a process that cannot commit shows the blockage, and an unreachable one does not") func failedProbes()
        async throws
    {
        try await WALDeployment.run { d in
            d.us.faults.withLock { $0.beforeStatement = { _, _ in throw WALRegion.Injected() } }
            try await d.us.expectSoon { try await blockedRegions(d) == ["us"] }
            d.us.faults.withLock { $0.isUnreachable = true }
            try await until { try await blockedRegions(d).isEmpty }
        }
    }

    private func lockItems(in region: WALRegion) throws {
        for statement in ["BEGIN", "SELECT id FROM items FOR UPDATE"] { try region.sql.run(statement) }
    }

    private func update(lockTimeout: Int) -> String {
        "SET LOCAL lock_timeout = \(lockTimeout) ;; " + WALRegion.count("first")
    }

    private func blockedRegions(_ deployment: WALDeployment) async throws -> [RegionID] {
        try await deployment.controller.health().regions.filter { $0.blockedMilliseconds != nil }.map(\.region)
    }
}
