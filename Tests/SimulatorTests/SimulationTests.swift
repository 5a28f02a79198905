import TestSupport
import Testing

/// Runs `Tests/Simulation`, which needs a process of its own because it replaces the scheduler.
@Suite("The deterministic simulation", .throttled) struct SimulationTests {
    /// Runs the simulator, expects it to pass, and returns its output.
    @discardableResult
    private func simulate(
        _ options: String,
        seed: UInt64 = Rounds.seed(0),
        environment: [String: String] = [:]
    ) async throws -> String {
        let words = ["--seed", "\(seed)"] + options.split(separator: " ").map(String.init)
        let outcome = try await Tool.runBeside(words, program: Tool.path("Simulator"), environment: environment)
        #expect(outcome.status == 0, "\(words.joined(separator: " "))\n\(outcome.output)\(outcome.errorOutput)")
        return outcome.output
    }

    /// Runs a situation on three members, with one fault in each round.
    private func simulate(on setup: String, rounds: Int = 1) async throws {
        try await simulate("--members 3 --workload queues --overlap 1 --rounds \(rounds) --setup \(setup)")
    }

    @Test("two runs of a seed have the same trace", arguments: Rounds.sample(["local", "log", "plug"], step: 3))
    func repeatable(setup: String) async throws {
        let options = "--setup \(setup) --rounds 1 --overlap 3 --fault kill --fault hungDisk --fault unreliableNetwork"
        let first = try await simulate(options + " --verbose")
        // The command that a failure prints must repeat it outside the tests' environment.
        let second = try await simulate(options + " --verbose", environment: ["HOLDFAST_JOURNAL": ""])
        #expect(second == first && first.contains("\ntrace: "))
    }

    @Test("the simulated engines pass the conformance suites") func conformance() async throws {
        try await simulate("--conformance")
    }

    @Test("every promise holds under random faults", arguments: Rounds.seeds(4, thorough: 200))
    func sample(seed: UInt64) async throws { try await simulate("--rounds 2", seed: seed) }

    @Test(
        "deliveries go on although a member is sick",
        arguments: Rounds.quarter([
            "plug --fault hungDisk --victim follower", "plug --fault withheldEntries --victim follower",
            "plug --fault frozenDisk --victim leader", "plugWithBoth --fault hungDisk --victim leader",
            "plugWithIsLeading --fault withheldEntries --victim leader", "log --fault frozenDisk --victim leader",
            "log --fault withheldEntries --victim leader",
        ])
    )
    func sickMember(situation: String) async throws { try await simulate(on: situation) }

    @Test("if all disks are equally slow, the leader stays") func equallySlow() async throws {
        try await simulate(on: "log --fault allDisksSlow", rounds: 2)
    }

    @Test("a plug waits for disk space") func fullDisk() async throws {
        try await simulate(on: "plug --fault fullDisk", rounds: 3)
    }

    @Test(
        "one clock does not move the log's time",
        arguments: Rounds.quarter(["log --fault leapingClock", "plug --fault racingClock"])
    )
    func clock(situation: String) async throws { try await simulate(on: situation + " --limits true --victim leader") }

    @Test("no write expires early") func expiry() async throws {
        try await simulate(on: "log --limits true --fault wrongClock", rounds: 2)
    }

    @Test("a restarted member does not take a dead one for working") func restart() async throws {
        try await simulate(on: "log --fault restartAll", rounds: 3)
    }

    @Test("a silent primary is replaced in time, but not early") func silence() async throws {
        try await simulate(on: "log --fault cutRegion --victim leader")
    }

    @Test(
        "behind a failing load balancer, a silent region is suspect in time, and one that returns in time never is",
        arguments: Rounds.quarter(["local", "log", "plug"])
    )
    func detection(setup: String) async throws {
        try await simulate("--scenario detection --members 3 --rounds \(setup == "local" ? 8 : 2) --setup \(setup)")
    }

    @Test("only a region that reaches the controller is promoted", arguments: Rounds.quarter(["local", "log", "plug"]))
    func successor(setup: String) async throws {
        try await simulate("--scenario successor --members 3 --rounds \(setup == "local" ? 8 : 2) --setup \(setup)")
    }

    @Test(
        "with the default settings, only a complete region writes, after its predecessor and its backlog",
        arguments: Rounds.quarter(["local", "log", "plug"])
    )
    func lead(setup: String) async throws {
        try await simulate("--scenario lead --members 3 --rounds \(setup == "local" ? 16 : 3) --setup \(setup)")
    }

    @Test(
        "a region never shows half of a transaction, and is marked if a restore has lost a write",
        arguments: Rounds.quarter(["local", "log", "plug"])
    )
    func delivery(setup: String) async throws {
        try await simulate("--scenario delivery --members 3 --rounds \(setup == "local" ? 4 : 1) --setup \(setup)")
    }

    @Test(
        "no retry puts an old value last, and a full disk drains beside dead letters",
        arguments: ["local"] + Rounds.quarter(["log", "plug"])
    )
    func deadLetters(setup: String) async throws {
        try await simulate("--scenario deadLetters --members 3 --rounds \(setup == "local" ? 4 : 1) --setup \(setup)")
    }

    @Test("a region that was cut off gets its writes later") func cutOff() async throws {
        try await simulate(on: "log --fault cutRegion --victim follower", rounds: 2)
    }

    @Test("a failover waits for the lease of a primary that is cut off") func failover() async throws {
        try await simulate(on: "local --fault manualFailover", rounds: 3)
    }

    @Test("an outage of the engine replaces no primary") func outage() async throws {
        try await simulate(on: "log --fault engineOutage")
    }

    @Test(
        "a restore loses no later write, and hides no loss",
        arguments: Rounds.quarter([
            "plugWithIsLeading --fault rollback", "plug --fault newCluster", "log --fault logGoesBack",
        ])
    )
    func restore(situation: String) async throws { try await simulate(on: situation, rounds: 2) }

    @Test(
        "no identity stands for two writes after the log has lost its tail, or beside a cluster of the same name",
        arguments: Rounds.quarter([
            "plug --fault lostQuorum --twin false", "plugWithBoth --fault restoredVolumes --twin true",
        ])
    )
    func identities(situation: String) async throws {
        try await simulate("--members 3 --rounds 2 --setup \(situation)")
    }

    @Test("a power cut stops no correct host") func powerCut() async throws {
        try await simulate(on: "plugWithIsLeading --fault powerCut", rounds: 2)
    }

    @Test("an application's regions end with its map, although their queues are full") func application() async throws {
        try await simulate(on: "plugWithBoth --limits true --fault kill --fault wipe", rounds: 2)
    }

    @Test("lost and repeated messages change no write", arguments: Rounds.quarter(["queues", "database"]))
    func unreliableNetwork(workload: String) async throws {
        try await simulate("--setup local --workload \(workload) --overlap 1 --rounds 4 --fault unreliableNetwork")
    }
}
