import ArgumentParser

/// What the regions use as their controller.
enum Setup: String, CaseIterable, ExpressibleByArgument {
    case local
    /// Replicas that read a `ReplicatedLog`.
    case log
    /// Replicas on a `RaftPlug` that has only `propose`, and on plugs that also have the other closures.
    case plug
    case plugWithIsLeading
    case plugWithReadIndex
    case plugWithBoth

    var hasPlugs: Bool { self != .local && self != .log }
}

/// The settings of one run: those of the command line, and random ones for the rest.
struct Plan: CustomStringConvertible {
    enum Workload: String, CaseIterable, ExpressibleByArgument { case queues, database, numbered }
    enum Victim: String, CaseIterable, ExpressibleByArgument { case leader, follower }

    let setup: Setup
    let members: Int
    let workload: Workload
    let hasLimits: Bool
    /// Whether a ``TwinCluster`` delivers to the application's regions too.
    let hasTwin: Bool
    let faults: [Fault]
    let victim: Victim?
    let overlap: Int?
    let rounds: Int
    let leaseMilliseconds: Int64 = choose([3000, 5000, 5000])
    /// The longest pause of a writer between two writes.
    let pauseMilliseconds: Int64 = choose([300, 2000, 2000, 2000])
    /// Roughly how many entries the log keeps.
    ///
    /// Few make snapshots common.
    let logEntries: UInt64 = choose([64, 256, 1024])

    init(_ given: Simulation) {
        let setups = (Setup.allCases + [.log, .log, .plug]).filter(given.allows)
        let setup = given.setup ?? choose(setups)
        self.setup = setup
        members = setup == .local ? 1 : given.members ?? choose([3, 3, 3, 3, 3, 5])
        let workloads: [Workload] = [.database, .numbered, .numbered] + Array(repeating: .queues, count: 5)
        let workload = choose(workloads.filter { given.allows($0, on: setup) })
        self.workload = workload
        hasLimits = workload != .database && given.limits ?? .random()
        hasTwin = setup.hasPlugs && workload != .database && given.twin ?? choose([true, false, false, false])
        // Each seed enables only a few faults, so that rare pairs of them meet (swarm testing).
        // A log that goes back needs one setup or workload, and a round of its own, so it gets a higher weight.
        let weighted = Fault.allCases + [.logGoesBack, .lostQuorum, .restoredVolumes].flatMap { [$0, $0] }
        let possible = weighted.filter { $0.applies(to: setup) && $0.applies(to: workload) }
        faults = given.faults.isEmpty ? Array(possible.shuffled().prefix(.random(in: 2...8))) : given.faults
        victim = given.victim
        overlap = given.overlap
        rounds = given.rounds ?? choose(workload == .database ? [4, 8] : [4, 8, 8, 24])
    }

    /// Whether the plugs share their log with a ``KeyValueStore``.
    var hasApplication: Bool { workload != .database && setup.hasPlugs }

    var description: String {
        "\(setup), \(members) members, \(workload)\(hasLimits ? " with limits" : ""), "
            + "\(hasTwin ? "a twin, " : "")\(rounds) rounds of " + faults.map(\.rawValue).joined(separator: " ")
    }
}

func choose<Value>(_ values: [Value]) -> Value { values[.random(in: values.indices)] }
