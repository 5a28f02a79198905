import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The automatic failover of both controllers", .throttled) struct AutomaticFailoverTests {
    struct Phase {
        var seconds: Int
        var asking: [RegionID] = []
        var beating: [RegionID] = []
        /// The primary's responses must never count, so every region responds unless a phase says otherwise.
        var probed: [RegionID] = Replicas.regions
    }

    struct Scenario: CustomTestStringConvertible {
        var testDescription: String
        var phases: [Phase]
        var marked: [RegionID] = []
        var primary: RegionID
        var epoch: UInt64
        var skipped: [RegionID] = []
    }

    private static let all = Phase(seconds: 12, asking: Replicas.regions)
    private static let scenarios = [
        Scenario(
            testDescription: "a primary that only responds to probes is replaced",
            phases: [Phase(seconds: 12)],
            primary: "eu",
            epoch: 2
        ),
        Scenario(
            testDescription: "lost heartbeats demote only one region",
            phases: [Phase(seconds: 40)],
            primary: "eu",
            epoch: 2,
            skipped: ["ap"]
        ),
        Scenario(
            testDescription: "a primary that was never heard is replaced by a region that was",
            phases: [Phase(seconds: 25), Phase(seconds: 2, beating: ["ap"])],
            primary: "ap",
            epoch: 3
        ),
        Scenario(
            testDescription: "a new primary that was heard is replaced like any other",
            phases: [Phase(seconds: 12), Phase(seconds: 1, beating: ["eu"]), Phase(seconds: 12)],
            primary: "ap",
            epoch: 3
        ),
        Scenario(
            testDescription: "nobody is promoted if all lease requests stop together",
            phases: [all, Phase(seconds: 30)],
            primary: "us",
            epoch: 1,
            skipped: ["eu", "ap"]
        ),
        Scenario(
            testDescription: "a region that is cut off with the primary is skipped",
            phases: [all, Phase(seconds: 13, asking: ["ap"])],
            primary: "ap",
            epoch: 2
        ),
        Scenario(
            testDescription: "a region whose requests stopped earlier ranks last",
            phases: [all, Phase(seconds: 15, asking: ["us", "ap"]), Phase(seconds: 13, asking: ["ap"])],
            primary: "ap",
            epoch: 2
        ),
        Scenario(
            testDescription: "a standby whose writers have run once is promoted",
            phases: [all, Phase(seconds: 15, asking: ["us"]), Phase(seconds: 13)],
            primary: "eu",
            epoch: 2
        ),
        Scenario(
            testDescription: "a primary that returns during the wait for its lease stays",
            phases: [all, Phase(seconds: 11, asking: ["eu"]), all],
            primary: "us",
            epoch: 1
        ),
        Scenario(
            testDescription: "a marked region is passed over",
            phases: [Phase(seconds: 12)],
            marked: ["eu"],
            primary: "ap",
            epoch: 2
        ),
        Scenario(
            testDescription: "the primary stays if no region is complete",
            phases: [Phase(seconds: 20)],
            marked: ["eu", "ap"],
            primary: "us",
            epoch: 1
        ),
    ]

    @Test("each scenario ends with the right primary", arguments: EitherController.Kind.allCases, scenarios)
    func choice(kind: EitherController.Kind, scenario: Scenario) async throws {
        let deployment = try await EitherController(kind) { $0.automaticFailover = true }
        for region in scenario.marked { try await deployment.controller.markResync(region) }
        for phase in scenario.phases {
            try await deployment.pass(
                seconds: phase.seconds,
                asking: phase.asking,
                beating: phase.beating,
                probed: phase.probed
            )
        }
        let health = try await deployment.target.health()
        #expect(health.actingPrimary == scenario.primary && health.epoch == scenario.epoch)
        #expect(health.skippedSuccessors == scenario.skipped)
        await deployment.close()
    }

    @Test("a region that requests leases only as the primary keeps its rank", arguments: EitherController.Kind.allCases)
    func onlyAsPrimary(kind: EitherController.Kind) async throws {
        let deployment = try await EitherController(kind) { $0.automaticFailover = true }
        try await deployment.pass(seconds: 3, asking: ["us"], probed: Replicas.regions)
        try await deployment.pass(seconds: 13, probed: Replicas.regions)
        try #require(deployment.primary == "eu")
        // The old primary learns of its demotion from its next lease request.
        try await deployment.pass(seconds: 1, asking: ["us", "eu"], probed: Replicas.regions)
        try await deployment.pass(seconds: 15, asking: ["eu"], probed: Replicas.regions)
        _ = try await deployment.controller.readmit("us", maximumPending: 0, force: false, ifEpoch: nil)
        try await deployment.pass(seconds: 13, probed: Replicas.regions)
        #expect(deployment.primary == "us")
        await deployment.close()
    }

    @Test(
        "D18: without leases, it waits while the successor's queue advances, but not for later writes or a stalled queue",
        arguments: EitherController.Kind.allCases,
        [false, true]
    )
    func backlog(kind: EitherController.Kind, stalls: Bool) async throws {
        let deployment = try await EitherController(kind) { configuration in
            configuration.automaticFailover = true
            configuration.tiers = [["us", "eu"]]
        }
        try await deployment.append(1...3, to: "eu")
        let claim = try deployment.target.store.claimQueue("eu")
        try await deployment.pass(seconds: 10, probed: ["eu"])
        try await deployment.append(4...5, to: "eu")
        for position: UInt64 in 1...2 {
            try await deployment.deliver(to: "eu", through: position)
            try await deployment.pass(seconds: 4, probed: ["eu"])
            #expect(deployment.primary == "us")
        }
        if !stalls { try await deployment.deliver(to: "eu", through: 3) }
        try await deployment.pass(seconds: stalls ? 2 : 1, probed: ["eu"])
        #expect(deployment.primary == "eu")
        withExtendedLifetime(claim) {}
        await deployment.close()
    }
}
