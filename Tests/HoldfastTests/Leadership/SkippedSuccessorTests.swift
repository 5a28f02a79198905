import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The regions that an automatic failover skips", .throttled) struct SkippedSuccessorTests {
    private static let regions: [RegionID] = ["us", "eu", "ap"]

    private let directory: TemporaryDirectory
    private let time = ManualTime(wallMilliseconds: 1_000_000)
    private let controller: RegionFailoverController

    init() async throws {
        var configuration = FailoverConfiguration(
            local: "us",
            regions: Self.regions,
            suspectAfterMilliseconds: 2000,
            automaticFailover: true
        )
        configuration.leaseMilliseconds = 4000
        directory = try TemporaryDirectory()
        controller = try await .create(
            at: directory.appending("store"),
            configuration: configuration,
            options: .testing(),
            time: time
        )
    }

    /// Lets time pass, in which the regions in `asking` request leases, and those in `probed` only respond to probes.
    private func pass(seconds: Int, asking: [RegionID], probed: [RegionID] = []) async throws {
        for _ in 0..<2 * seconds {
            time.advance(milliseconds: 500)
            for region in asking { _ = try await controller.lease(LeaseRequest(region: region, process: 1)) }
            for region in probed { _ = try await controller.heartbeat(region) }
            _ = try await controller.tick()
        }
    }

    @Test(
        "the second wait ends in a promotion only if the primary is still silent, and the successor still asks",
        arguments: [(["ap"], "ap"), (["us", "ap"], "us"), ([], "us")] as [([RegionID], RegionID)]
    )
    func secondWait(asking: [RegionID], primary: RegionID) async throws {
        try await pass(seconds: 3, asking: Self.regions)
        try await pass(seconds: 3, asking: ["us", "ap"], probed: ["eu"])
        let concerns = await controller.health().concerns
        #expect(concerns == ["no lease requests arrive from eu, which an automatic failover would skip"])
        try await pass(seconds: 9, asking: ["ap"], probed: ["eu"])
        #expect(try await controller.lease(LeaseRequest(region: "ap", process: 1)).closing != nil)
        #expect(await controller.health().actingPrimary == "us")
        try await pass(seconds: 20, asking: asking, probed: ["eu", "ap"])
        #expect(await controller.health().actingPrimary == primary)
        await controller.close()
    }

    @Test("a region that asks only while it is the primary can be promoted again") func onlyAsPrimary() async throws {
        try await pass(seconds: 3, asking: ["us"], probed: ["eu"])
        try await pass(seconds: 10, asking: [], probed: ["eu"])
        // The old primary learns of its demotion from one more request.
        try await pass(seconds: 1, asking: ["us", "eu"])
        try await pass(seconds: 3, asking: ["eu"], probed: ["us"])
        _ = try await controller.readmit("us")
        try await pass(seconds: 10, asking: [], probed: ["us"])
        let health = await controller.health()
        #expect((health.actingPrimary, health.epoch) == ("us", 3))
        await controller.close()
    }

    @Test("a region that is added again has no record of requests") func readded() async throws {
        try await pass(seconds: 3, asking: Self.regions)
        let complete = controller.configuration
        var smaller = FailoverConfiguration(local: "us", regions: ["us", "eu"], suspectAfterMilliseconds: 2000)
        smaller.leaseMilliseconds = complete.leaseMilliseconds
        try await controller.configure(smaller, force: true)
        try await pass(seconds: 1, asking: ["us", "eu"])
        try await controller.configure(complete)
        try await pass(seconds: 3, asking: ["us", "eu"], probed: ["ap"])
        #expect(await controller.health().concerns.isEmpty)
        await controller.close()
    }
}
