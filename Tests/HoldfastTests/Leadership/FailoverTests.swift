import Holdfast
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("A failover of a controller", .throttled) struct FailoverTests {
    @Test(
        "a controller in another region notices that the primary has failed, and replaces it",
        .timeout(minutes: 10)
    )
    func elsewhere() async throws {
        let directory = try TemporaryDirectory()
        var configuration = FailoverConfiguration(local: "eu", firstPrimary: "us", regions: ["us", "eu"])
        configuration.suspectAfterMilliseconds = 50
        configuration.automaticFailover = true
        // A slow machine is no pause of the detector.
        configuration.detectorPauseAfterMilliseconds = 3_600_000
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: configuration,
            options: Deployment.options
        )
        #expect(controller.actingPrimary == "us")
        let running = Task { try await controller.run() }
        try await until { controller.epoch != 1 }
        #expect(controller.actingPrimary == "eu")
        running.cancel()
        _ = await running.result
    }

    @Test("regions are still suspected after the time until a suspicion was made longer")
    func longer() async throws {
        let deployment = try await Deployment(["us", "eu"], suspectAfterMilliseconds: 100)
        let controller = deployment.controller
        try await controller.pauseDetectorByDefault()
        var longer = controller.configuration
        longer.suspectAfterMilliseconds = 400
        try await controller.configure(longer)
        try await controller.pauseDetectorByDefault()
        for _ in 0..<5 {
            try await controller.heartbeat("us")
            try await controller.tick()
            deployment.time.advance(milliseconds: 100)
        }
        #expect(try controller.state(of: "eu") == .suspect)
        await controller.close()
    }

    @Test("the plan names the region that a failover chooses, and what each region lacks") func plan() async throws {
        let deployment = try await Deployment(["us", "eu", "ap", "sa"], suspectAfterMilliseconds: 1000)
        let controller = deployment.controller
        try await controller.store.appendParked(write(41), to: "eu")
        try await controller.append((1...40).map { write($0) }, to: "eu")
        deployment.time.advance(milliseconds: 1001)
        try await controller.append([write(42)], to: "ap")
        try await controller.setLimits(QueueLimits(entriesMax: 1, overflow: .dropOldest), for: "sa")
        for sequence in 43...44 as ClosedRange<UInt64> { try await controller.append([write(sequence)], to: "sa") }
        let plan = try await controller.plan()
        #expect(plan.regions.map(\.status.region) == ["ap", "eu", "sa", "us"])
        #expect(plan.regions.map(\.pending.entries) == [1, 40, 1, 0])
        #expect(plan.regions.map(\.pending.dead) == [0, 1, 0, 0])
        #expect(plan.regions.map(\.lost) == [0, 0, 1, 0])
        #expect(plan.regions.map(\.isBehind) == [false, true, false, false])
        #expect(plan.regions[1].pending.oldestMilliseconds == 1001)
        let promotion = try await controller.demoteAndPromote("us", ifEpoch: plan.epoch)
        #expect(promotion.promoted == "ap" && promotion.pending == plan.regions[0].pending)
        #expect(await code { try await controller.demoteAndPromote("ap", to: "sa") } == .needsResync)
        #expect(try await controller.demoteAndPromote("ap", to: "sa", force: true, ifEpoch: 2).promoted == "sa")
        #expect(await code { try await controller.demoteAndPromote("sa", to: "us", force: true) } == .illegalTransition)
        await controller.close()
    }
}
