import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("The batches of the outbox relay", .timeout(minutes: 10), .throttled, .needsPython) struct OutboxRelayTests {
    @Test("batches grow during a backlog, and shrink again behind a body limit") func growth() async throws {
        let directory = try TemporaryDirectory()
        let database = try RegionDatabase(directory.appending("us"))
        try DatabaseConnection(directory.appending("us")).run(
            """
            WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 3000)
            INSERT INTO holdfast_outbox (incarnation, sequence, kind, made_ms, bytes, key_base64, value_base64)
            SELECT 1, n, \(OutstandingWrite.Kind.put.rawValue), 1, 2, 'aw==', 'dg==' FROM numbers
            """
        )
        let calls = Lock<(appended: [UInt64], refused: Int)>(([], 0))
        let relay = OutboxRelay("us", to: ["eu"], database.outbox, LogLines().logger, time: ManualTime()) { writes, _ in
            try calls.withLock { calls in
                guard writes.count > 700 else {
                    calls.appended += writes.map(\.sequence)
                    return
                }
                calls.refused += 1
                throw RegionUnavailable("413")
            }
        }
        let running = Task { await relay.run() }
        defer { running.cancel() }
        try await until { try await relay.isDrained() }
        #expect(calls.withLock { $0.appended == Array(1...3000) && $0.refused == 1 })
        _ = consume directory
    }
}
