import Holdfast
import HoldfastTesting
import Synchronization
import TestSupport
import Testing

@Suite("A region that is unreachable and full", .serialized, .throttled) struct DeadRegionTests {
    private static func stored(_ controller: RegionFailoverController, _ sequence: UInt64) async throws -> Duration {
        let writes = (0..<16).map { write(sequence * 16 + $0, "key", "a value of some bytes") }
        let clock = ContinuousClock()
        return try await clock.measure {
            try await controller.append(writes, to: "ap-northeast-1")
            if sequence % 8 == 7 {
                try await controller.acknowledge("ap-northeast-1", through: (sequence + 1) * 16)
            }
        }
    }

    @Test("a full region leaves the others their share; the test prints the ratio of their latencies")
    func others() async throws {
        let full = try await Deployment(source: SystemTime())
        let alone = try await Deployment(source: SystemTime())
        try await full.controller.setTotalLimits(TotalLimits(entriesMax: 1200))
        try await alone.controller.setTotalLimits(TotalLimits(entriesMax: 1200))
        // eu-west-1 takes all space that no other region has a claim to, and its callers keep trying.
        var taken: UInt64 = 0
        while await code({ try await full.controller.append([write(taken)], to: "eu-west-1") }) == nil { taken += 1 }
        #expect(taken == 800)
        let isDone = Atomic(false)
        async let refused: Int = {
            var refused = 0
            while !isDone.load(ordering: .relaxed) {
                if await code({ try await full.controller.append([write(9_999_999)], to: "eu-west-1") }) == .full {
                    refused += 1
                }
                // A short transaction runs on its caller's thread, so this loop would never release the thread.
                await Task.yield()
            }
            return refused
        }()
        // Otherwise an error below would wait for that task for ever.
        defer { isDone.store(true, ordering: .relaxed) }
        var besideFull: [Duration] = []
        var besideNone: [Duration] = []
        for sequence in 0..<UInt64(Rounds.count(24, thorough: 400)) {
            besideFull.append(try await Self.stored(full.controller, sequence))
            besideNone.append(try await Self.stored(alone.controller, sequence))
        }
        isDone.store(true, ordering: .relaxed)
        #expect(await refused > 0)
        #expect(try await full.controller.pendingCount(for: "eu-west-1") == 800)
        let middle = { (times: [Duration]) in times.sorted()[times.count / 2] }
        let late = { (times: [Duration]) in times.sorted()[times.count * 99 / 100] }
        print(
            "latency beside a full region / beside none: p50 \(middle(besideFull) / middle(besideNone)), p99 "
                + "\(late(besideFull) / late(besideNone)), \(besideFull.count) appends each, interleaved"
        )
    }
}
