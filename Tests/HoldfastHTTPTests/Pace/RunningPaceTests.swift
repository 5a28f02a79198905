import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The pace of a running service", .throttled) struct RunningPaceTests {
    @Test("a running service follows a new rate within a second, faster and slower") func newRate() async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        let region: RegionID = "eu-west-1"
        func set(_ rate: UInt32) async throws {
            try await controller.setReplaySettings(ReplaySettings(entriesPerSecondMax: rate), for: region)
        }
        try await set(10)
        try await controller.append((1...20_000).map { write($0) }, to: region)
        let deliveries = Lock<[(at: Int64, entries: Int)]>([])
        let sink: ReplaySink = { batch in
            deliveries.withLock { $0.append((time.elapsedMilliseconds, batch.entries.count)) }
        }
        try await shipping(controller, sink) { _ in
            // The number of entries that are delivered in one second, which begins after `wait` milliseconds.
            func second(after wait: Int64) async throws -> Int {
                let start = time.elapsedMilliseconds + wait
                try await time.advance { time.elapsedMilliseconds >= start + 1000 }
                return deliveries.withLock { all in
                    all.filter { start..<(start + 1000) ~= $0.at }.reduce(0) { $0 + $1.entries }
                }
            }
            #expect(5...20 ~= (try await second(after: 3000)))
            for _ in 0..<3 {
                try await set(1000)
                let fast = try await second(after: 1000)
                #expect(900...1300 ~= fast, "\(fast)")
                try await set(10)
                let slow = try await second(after: 1000)
                #expect(5...20 ~= slow, "\(slow)")
            }
        }
        await controller.close()
    }
}
