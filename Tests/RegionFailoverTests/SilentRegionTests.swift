import RegionFailover
import Testing

@Suite("Detection of silent regions") struct SilentRegionTests {
    @Test("a region becomes suspect after exactly suspectAfter of silence, and only once") func boundary() throws {
        var machine = try FailoverMachine.three()
        _ = try machine.heartbeat("ap", now: at(1))
        _ = try machine.heartbeat("us", now: at(5))
        #expect(machine.tick(now: at(9)) == [])
        #expect(machine.tick(now: at(10)) == [event(.suspect, "eu", at: 10)])
        #expect(machine.tick(now: at(11)) == [event(.suspect, "ap", at: 11)])
        #expect(machine.tick(now: at(1000)) == [event(.suspect, "us", at: 1000)])
        #expect(machine.tick(now: at(2000)) == [])
    }

    @Test("a detector ticks at the very moment at which the acting primary becomes suspect") func due() throws {
        var configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"], suspectAfterMilliseconds: 1000)
        configuration.leaseMilliseconds = 1000
        var machine = try FailoverMachine(configuration: configuration, now: at(0))
        let waits = [0, 750, 900, 999, 1000].map { machine.millisecondsUntilTick(now: at($0)) }
        #expect(waits == [250, 250, 100, 1, 250])
        _ = try machine.closeForFailover(of: "us", .failover(to: nil, force: false), now: at(0))
        #expect(machine.millisecondsUntilTick(now: at(0)) == 50)
    }

    @Test("two heartbeats make a suspect region healthy") func heartbeats() throws {
        var machine = try FailoverMachine.three().with("eu", .secondary, .suspect)
        #expect(try machine.heartbeat("eu", now: at(1)) == [event(.recovering, "eu", at: 1)])
        #expect(try machine.heartbeat("eu", now: at(2)) == [event(.healthy, "eu", at: 2)])
        #expect(try machine.heartbeat("eu", now: at(3)) == [])
        #expect(try machine.status(of: "eu").lastSeen == at(3))
    }

    @Test("a time before the last one counts as the last one") func timeNeverGoesBack() throws {
        var machine = try FailoverMachine.three()
        _ = machine.tick(now: at(9))
        #expect(try machine.heartbeat("eu", now: at(-50)) == [])
        #expect(try machine.status(of: "eu").lastSeen == at(9))
        #expect(machine.time == at(9))
        #expect(machine.advance(to: at(3)) == at(9))
        #expect(machine.advance(to: at(12)) == at(12))
    }

    @Test("a detector that has slept itself suspects no region") func detectorPause() throws {
        var machine = try FailoverMachine.three { $0.detectorPauseAfterMilliseconds = 20 }
        #expect(machine.tick(now: at(9)) == [])
        #expect(machine.tick(now: at(29)) == [event(.detectorPaused, at: 29)])
        #expect(machine.statuses.allSatisfy { $0.lastSeen == at(29) && $0.state == .healthy })
        #expect(machine.tick(now: at(38)) == [])
        #expect(machine.tick(now: at(39)).map(\.name) == ["suspect", "suspect", "suspect"])
    }

    @Test("the first tick cannot detect a pause of the detector") func firstTick() throws {
        var machine = try FailoverMachine.three { $0.detectorPauseAfterMilliseconds = 5 }
        #expect(machine.tick(now: at(50)).count == 3)
    }

    @Test("the machine works at the lowest and the highest possible time") func extremes() throws {
        var machine = try FailoverMachine(configuration: .three, now: at(.min))
        #expect(machine.tick(now: at(.min)) == [])
        #expect(machine.tick(now: at(.max)).count == 3)
        #expect(try machine.heartbeat("eu", now: at(.max)).count == 1)
        machine.resume(now: at(.max))
        #expect(machine.tick(now: at(.min)) == [])
        #expect(try machine.demoteAndPromote("us", pending: [:], now: at(.min)).promoted == "eu")
    }
}
