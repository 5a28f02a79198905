import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import Synchronization
import TestSupport
import Testing

@Suite("Dead letters", .throttled) struct DeadLetterTests {
    @Test(
        "dead letters are retried at new positions or dropped, and the counters balance after each step",
        arguments: Rounds.seeds(3, thorough: 8)
    )
    func ledger(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let deployment = try await Deployment()
        var controller = deployment.controller
        let region: RegionID = "eu-west-1"
        var settings = impatient
        settings.attemptsMax = 1
        settings.exhaustion = .park
        try await controller.setReplaySettings(settings, for: region)
        var next: UInt64 = 1
        for step in 0..<12 {
            let count = UInt64.random(in: 1...40, using: &random)
            try await controller.append((next..<(next + count)).map { write($0, "k\($0 % 5)") }, to: region)
            next += count
            let refused = Set((0..<3).map { _ in UInt64.random(in: 1..<next, using: &random) })
            let sink: ReplaySink = { batch in
                if batch.entries.contains(where: { refused.contains($0.write.sequence) }) { throw CancellationError() }
            }
            try await shipping(controller, sink) { _ in
                let point = try await controller.syncPoint(for: region)
                let isDone = Atomic(false)
                async let driver: Void = {
                    while !isDone.load(ordering: .relaxed) {
                        deployment.time.advance(milliseconds: 1)
                        await Task.yield()
                    }
                }()
                try await controller.wait(for: point)
                isDone.store(true, ordering: .relaxed)
                await driver
            }
            let letters = try await controller.deadLetters(for: region)
            let chosen = Set(letters.map(\.position).filter { _ in Bool.random(using: &random) })
            let before = try #require(try await controller.statistics().first { $0.region == region })
            #expect(before.dead == UInt64(letters.count))
            if Bool.random(using: &random) {
                #expect(
                    try await controller.retryDeadLetters(region, .positions(chosen), force: true)
                        == UInt64(chosen.count)
                )
                let after = try #require(try await controller.statistics().first { $0.region == region })
                #expect(after.nextPosition == before.nextPosition + UInt64(chosen.count))
                #expect((after.entries, after.accepted) == (before.entries + UInt64(chosen.count), before.accepted))
            } else {
                #expect(try await controller.dropDeadLetters(region, .positions(chosen)) == UInt64(chosen.count))
                let after = try #require(try await controller.statistics().first { $0.region == region })
                #expect(after.dropped == before.dropped + UInt64(chosen.count))
            }
            let left = try await controller.deadLetters(for: region).map(\.position)
            #expect(left == letters.map(\.position).filter { !chosen.contains($0) }, "seed \(seed), step \(step)")
            await controller.close()
            #expect(try StoreCheck.run(deployment.path, level: .full).findings.filter { $0.severity == .error } == [])
            controller = try await RegionFailoverController.open(
                at: deployment.path,
                options: Deployment.options,
                time: deployment.time
            )
            #expect(try await controller.deadLetters(for: region).map(\.position) == left)
        }
        await controller.close()
    }

    @Test("with the default settings, the counters of dead letters add up", .defaultSettings)
    func ledgerWithDefaults() async throws { try await ledger(seed: 1) }
}
