import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("Many changes of the lead", .timeout(minutes: 60), .throttled) struct HandoverTests {
    private static let changes = Rounds.requested ?? 40
    private static let regions: [RegionID] = ["us", "eu", "ap"]

    /// The clock of a region: a fifth slow, with a wall clock that is hours off.
    private struct SlowTime: TimeSource {
        let time: ManualTime
        var wallMilliseconds: Int64 { time.wallMilliseconds - 10_000_000 }
        var elapsedMilliseconds: Int64 { time.elapsedMilliseconds * 4 / 5 }
        func sleep(milliseconds: Int64) async throws {
            try await time.sleep(milliseconds: max(0, milliseconds) * 5 / 4)
        }
    }

    /// A keeper whose process is paused now and then, before its request or after the answer.
    private static func keeper(_ region: RegionID, _ deployment: Deployment, seed: UInt64) -> LeadKeeper {
        let (controller, time, random) = (deployment.controller, deployment.time, Lock(SplitMix64(seed: seed)))
        @Sendable func pause() async {
            let milliseconds = random.withLock {
                Int64.random(in: 0..<(Int.random(in: 0..<12, using: &$0) == 0 ? 3000 : 100), using: &$0)
            }
            // A paused process does not notice a time limit.
            await Task { try? await time.sleep(milliseconds: milliseconds) }.value
        }
        return LeadKeeper(region: region, time: SlowTime(time: time), logger: .silent) { request in
            await pause()
            let answer = try await controller.lease(request)
            await pause()
            return answer
        }
    }

    @Test("no two regions are inside a write at once", arguments: Rounds.quarter(1...4 as ClosedRange<UInt64>))
    func exclusive(seed: UInt64) async throws {
        let deployment = try await Deployment(Self.regions, suspectAfterMilliseconds: 3_600_000, options: .small)
        let (controller, time) = (deployment.controller, deployment.time)
        var configuration = controller.configuration
        configuration.leaseMilliseconds = 1000
        try await controller.configure(configuration)
        let keepers = (Self.regions + ["us"]).enumerated().map {
            Self.keeper($1, deployment, seed: seed * 10 + UInt64($0))
        }
        let (epochs, left) = (Lock<UInt64>(0), Lock(keepers.count + 1))
        let running = keepers.map { keeper in
            Task {
                defer { left.withLock { $0 -= 1 } }
                try await keeper.run()
            }
        }
        let driver = Task {
            defer { left.withLock { $0 -= 1 } }
            var random = SplitMix64(seed: seed)
            while controller.epoch <= Self.changes / 4 {
                // Each primary has written, so each change has a lease to wait for.
                try await until { epochs.withLock { $0 == controller.epoch } }
                let old = controller.actingPrimary
                let next = Self.regions.filter { $0 != old }.randomElement(using: &random) ?? old
                if Bool.random(using: &random) {
                    _ = try? await controller.switchover(to: next, withinMilliseconds: 60_000) { _ in }
                } else {
                    try await controller.demoteAndPromote(old, to: next)
                    try await controller.readmit(old, force: true)
                }
            }
        }
        // Each write stays inside for half a lease.
        var (random, inside) = (SplitMix64(seed: seed), (region: controller.actingPrimary, until: Int64(0)))
        while left.withLock({ $0 > 0 }) {
            for keeper in keepers {
                try? await keeper.write { epoch in
                    #expect(
                        keeper.region == inside.region || time.elapsedMilliseconds >= inside.until,
                        "seed \(seed), epoch \(epoch)"
                    )
                    inside = (keeper.region, time.elapsedMilliseconds + 500)
                    epochs.withLock { $0 = epoch }
                }
            }
            if controller.epoch > Self.changes / 4 { for task in running { task.cancel() } }
            time.advance(milliseconds: .random(in: 1...60, using: &random))
            // The other tasks must keep up with the clock, and the driver looks only every few milliseconds.
            try await Task.sleep(for: .microseconds(200))
        }
        try await driver.value
        await controller.close()
    }

    @Test("without leases, a switchover works although the queue is never empty") func load() async throws {
        let deployment = try await Deployment(
            ["us", "eu"],
            suspectAfterMilliseconds: 3_600_000,
            options: .small,
            source: SystemTime()
        )
        let (controller, received) = (deployment.controller, Lock<[UInt64]>([]))
        // Each batch takes until the next write is queued, or until that one is held back.
        let replay = ReplayService(
            controller,
            sinks: [
                "eu": { batch in
                    try await until {
                        try await controller.pendingCount(for: "eu") > batch.entries.count || controller.closing != nil
                            || controller.epoch > 1
                    }
                    received.withLock { $0 += batch.entries.map(\.write.sequence) }
                }
            ]
        )
        let running = Task { try await replay.run() }
        let writer = Task {
            var count: UInt64 = 0
            while await code({ try await controller.append([write(count + 1)], to: "eu", ifEpoch: 1) }) == nil {
                count += 1
            }
            return count
        }
        try await until { received.withLock { $0.count > 10 } }
        let promotion = try await controller.switchover(to: "eu", withinMilliseconds: 600_000) { _ in }
        let (atPromotion, written) = (received.withLock { $0 }, await writer.value)
        #expect(promotion.closedMilliseconds != nil && atPromotion == Array(1...written))
        replay.shutDown()
        try await running.value
        await controller.close()
    }
}
