import RegionFailover
import Testing

@Suite("A machine that was restored from before a change of primary") struct AwaitedPrimaryTests {
    private func restored(_ machine: FailoverMachine) throws -> FailoverMachine {
        var snapshot = machine.snapshot
        snapshot.leases.awaitsPrimary = true
        return try FailoverMachine(restoring: snapshot)
    }

    private func holders(_ machine: FailoverMachine) -> [RegionID] {
        machine.configuration.regions.filter { region in
            var asked = machine
            asked.recordKeeper(in: region)
            return asked.lease(for: region) != nil
        }
    }

    @Test("no failover chooses a region, but an operator can force one") func failover() throws {
        var machine = try restored(FailoverMachine.three().with("us", .primary, .suspect))
        #expect(throws: FailoverError.self) { try machine.closeForFailover(of: "us", .automaticFailover, now: at(1)) }
        #expect(throws: FailoverError.self) { try machine.demoteAndPromote("us", pending: [:], now: at(1)) }
        #expect(holders(machine) == [] && machine.plan(pending: [:]).successor == nil)
        _ = try machine.demoteAndPromote("us", to: "ap", force: true, pending: [:], now: at(1))
        #expect(holders(machine) == ["ap"])
    }

    @Test(
        "only the first cleared region becomes the primary, whatever its role was",
        arguments: ["us", "eu", "ap"] as [RegionID]
    )
    func named(newest: RegionID) throws {
        var machine = try restored(
            FailoverMachine.three { $0.leaseMilliseconds = 1000 }.with("ap", .demotedPrimary, .failed)
        )
        for region in [newest] + machine.configuration.regions {
            _ = try machine.clearResync(region, pending: [:], now: at(1))
            #expect(holders(machine) == [newest])
        }
        #expect(machine.epoch == (newest == "us" ? 1 : 2))
    }

    @Test("the reset of a write-ahead log names the primary", arguments: ["us", "eu"] as [RegionID])
    func reset(advanced: RegionID) throws {
        var machine = try restored(FailoverMachine.three())
        _ = try machine.promote(oneOf: [advanced], now: at(1))
        #expect(holders(machine) == [advanced])
    }
}
