import RegionFailover
import Testing

@Suite("The choice of the next primary") struct ChoiceTests {
    private static func waiting(_ milliseconds: Int64, _ entries: UInt64 = 1) -> QueueSummary {
        QueueSummary(entries: entries, bytes: entries, oldestMilliseconds: milliseconds)
    }

    @Test("a region whose missing writes have waited for longer than suspectAfter comes last in its tier")
    func behind() throws {
        var machine = try FailoverMachine.three()
        let pending = ["eu": Self.waiting(11, 3894), "ap": Self.waiting(10, 2)] as [RegionID: QueueSummary]
        let plan = machine.plan(pending: pending)
        #expect(plan.regions.map(\.status.region) == ["ap", "eu", "us"])
        #expect(plan.regions.map(\.isBehind) == [false, true, false])
        #expect(plan.regions.map(\.pending.entries) == [2, 3894, 0])
        #expect(plan.successor == "ap" && plan.actingPrimary == "us" && plan.epoch == 1)
        // A replicated log with older rules ignores the age.
        var older = machine
        let first = try older.demoteAndPromote("us", comparesAge: false, ifEpoch: 1, pending: pending, now: at(1))
        #expect(first.promoted == "eu")
        #expect(try machine.demoteAndPromote("us", pending: pending, now: at(1)).promoted == "ap")
        // The tier comes first.
        machine = try FailoverMachine.three { $0.tiers = [["us", "eu"], ["ap"]] }
        #expect(try machine.demoteAndPromote("us", pending: pending, now: at(1)).promoted == "eu")
    }

    @Test("a plan says why a region cannot lead, and which one a heartbeat would help") func obstacles() throws {
        let tiered = try FailoverMachine.three { $0.tiers = [["us", "ap"]] }
        let machine = try tiered.with("ap", .secondary, .suspect).with("eu", .secondary, .suspect)
        let plan = machine.plan(pending: [:])
        #expect(plan.successor == nil && plan.silentCandidate == "ap")
        #expect(plan.regions.map(\.status.region) == ["ap", "eu", "us"])
        for region in plan.regions {
            let refused = try refusal(machine) { machine throws(FailoverError) in
                _ = try machine.demoteAndPromote("us", to: region.status.region, pending: [:], now: at(1))
            }
            #expect(region.obstacle == refused && refused?.code == .illegalTransition)
        }
    }

    @Test("the caller can name the successor, and force one that is silent or in no tier") func named() throws {
        let machine = try FailoverMachine.three { $0.tiers = [["us", "eu"]] }.with("eu", .secondary, .suspect)
        for region in ["eu", "ap"] as [RegionID] {
            var forced = machine
            let promotion = try forced.demoteAndPromote("us", to: region, force: true, pending: [:], now: at(5))
            #expect(promotion.promoted == region && forced.actingPrimary == region && forced.epoch == 2)
            #expect(try forced.status(of: region).state == .healthy)
        }
        let demoted = try machine.with("eu", .demotedPrimary, .recovering)
        let refused = try refusal(demoted) { machine throws(FailoverError) in
            _ = try machine.demoteAndPromote("us", to: "eu", force: true, pending: [:], now: at(5))
        }
        #expect(refused?.role == .demotedPrimary)
    }
}
