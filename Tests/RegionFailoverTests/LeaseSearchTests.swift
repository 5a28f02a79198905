import RegionFailover
import Testing

@Suite("Every state of a small system with leases") struct LeaseSearchTests {
    @Test(
        "no two regions have a lease, a handover loses nothing, and each closing can end",
        arguments: LeaseSystem.Events.allCases
    )
    func whole(events: LeaseSystem.Events) throws {
        let (states, violation) = try LeaseSystem(events).search()
        #expect(violation == nil && states > 1000)
        print("\(events): \(states) states")
    }

    @Test("without any one rule, the search finds a violation", arguments: LeaseSystem.Rule.allCases)
    func needed(rule: LeaseSystem.Rule) throws {
        let isOfWrites = [.beginsInFirstHalf, .asksAfterWait, .confirmsEmptyOutbox].contains(rule)
        #expect(try LeaseSystem(isOfWrites ? .writes : .clocks, without: rule).search().violation != nil)
    }

    private static let now = Timestamp(milliseconds: 0)

    private func machine(lease: Int64?) throws -> FailoverMachine {
        var configuration = FailoverConfiguration(local: "a", regions: ["a", "b", "c"])
        configuration.leaseMilliseconds = lease
        return try FailoverMachine(configuration: configuration, now: Self.now)
    }

    private func configure(_ machine: inout FailoverMachine, _ change: (inout FailoverConfiguration) -> Void) throws {
        var new = machine.configuration
        change(&new)
        _ = try machine.configure(new, pending: [:], now: Self.now)
    }

    @Test("leases from before a duration was configured, and from after it was removed, are waited for")
    func turned() throws {
        var machine = try machine(lease: nil)
        #expect(machine.lease(for: "a") == nil && !machine.leases.needsClosing)
        for region in ["b", "a"] as [RegionID] {
            machine.recordKeeper(in: region)
            #expect(machine.leases.needsClosing == (region == "a"))
        }
        #expect(machine.lease(for: "a") == 1000 && machine.lease(for: "b") == nil)
        try configure(&machine) { $0.leaseMilliseconds = 100 }
        #expect(machine.leases.waitMilliseconds == 1250)
        machine = try self.machine(lease: 100)
        try configure(&machine) { $0.leaseMilliseconds = nil }
        #expect(machine.leases.waitMilliseconds == 1250)
        let number = try machine.closeForFailover(of: "a", .failover(to: nil, force: false), now: Self.now)
        #expect(
            try machine.finishClosing(number, pending: [:], now: Self.now)?.promoted == "b"
                && !machine.leases.needsClosing
        )
    }

    @Test("during a closing, neither the lease nor the target can change, and a failover takes a new number")
    func closed() throws {
        var machine = try machine(lease: 100)
        let number = try machine.closeForHandover(to: "b", withinMilliseconds: 7, pending: [:], now: Self.now)
        #expect(machine.leases.closing?.deadline.milliseconds == 132 && machine.actingPrimary == "a")
        let before = machine
        #expect(throws: FailoverError.self) { try configure(&machine) { $0.leaseMilliseconds = 50 } }
        #expect(throws: FailoverError.self) { try configure(&machine) { $0.regions = ["a", "c"] } }
        #expect(throws: FailoverError.self) { try configure(&machine) { $0.tiers = [["a", "c"]] } }
        #expect(throws: FailoverError.self) {
            try machine.closeForHandover(to: "c", withinMilliseconds: 0, pending: [:], now: Self.now)
        }
        #expect(throws: FailoverError.self) { try machine.closeForFailover(of: "a", .automaticFailover, now: Self.now) }
        #expect(try machine == before && FailoverMachine(restoring: machine.snapshot) == machine)
        try configure(&machine) { $0.regions = ["a", "b"] }
        #expect(try machine.closeForFailover(of: "a", .failover(to: nil, force: false), now: Self.now) == number + 1)
    }

    @Test("a promotion that overtakes a pending failover takes a number of its own") func overtaken() throws {
        var machine = try FailoverMachine.three()
        let number = try machine.closeForFailover(of: "us", .failover(to: nil, force: false), now: at(1))
        _ = try machine.demoteAndPromote("us", pending: [:], now: at(1))
        #expect(machine.leases.closing == nil && machine.leases.closings == number + 1)
    }

    @Test("a handover does not begin for a paused replay, for dead letters or for missing writes") func refused() throws
    {
        for queue in [QueueSummary(isPaused: true), QueueSummary(dead: 1), QueueSummary(needsResync: true)] {
            var machine = try machine(lease: 100)
            #expect(throws: FailoverError.self) {
                try machine.closeForHandover(to: "b", withinMilliseconds: 0, pending: ["b": queue], now: Self.now)
            }
        }
    }
}
