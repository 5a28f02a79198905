import ArgumentParser
import CScheduler
import Foundation

@main struct Simulation: ParsableCommand {
    static let configuration = CommandConfiguration(
        abstract: "Runs a deployment under a seeded scheduler with virtual time, injects faults, and checks it.",
        discussion: "The seed selects every setting that is not given."
    )

    enum Kind: String, CaseIterable, ExpressibleByArgument {
        case faults, detection, successor, lead, delivery, deadLetters
    }

    @Option(help: "The seed, which reproduces the run exactly.") var seed: UInt64 = 0
    @Option(help: "What the regions use as their controller.") var setup: Setup?
    @Option(help: "The number of replicas: 3 or 5.") var members: Int?
    @Option(help: "What the regions write.") var workload: Plan.Workload?
    @Option(help: "Whether the queues have limits.") var limits: Bool?
    @Option(help: "Whether a second cluster of plugs has the same name and receivers.") var twin: Bool?
    @Option(name: .customLong("fault"), help: "A fault to inject; repeat it for several.") var faults: [Fault] = []
    @Option(help: "The member that gets the faults. With the leader, those of regions go to the primary.") var victim:
        Plan.Victim?
    @Option(help: "The number of faults in each round.") var overlap: Int?
    @Option(help: "The number of rounds of faults.") var rounds: Int?
    @Option(help: "What to test: faults under a workload, or one part of the product.")
    var scenario: Kind?
    @Flag(help: "Runs the conformance suites on the simulated engines instead.") var conformance = false
    @Flag(help: "Prints the library's log and every fault.") var verbose = false

    func validate() throws {
        guard [nil, 3, 5].contains(members) else { throw ValidationError("--members must be 3 or 5.") }
        guard overlap ?? 1 > 0, rounds ?? 0 >= 0 else {
            throw ValidationError("--overlap must be positive, and --rounds must not be negative.")
        }
        guard (setup.map { [$0] } ?? Setup.allCases).contains(where: allows) else {
            throw ValidationError(
                "These faults do not all apply to one setup and workload. Choose others, or fewer faults."
            )
        }
    }

    func allows(_ setup: Setup) -> Bool {
        faults.allSatisfy { $0.applies(to: setup) } && Plan.Workload.allCases.contains { allows($0, on: setup) }
    }

    func allows(_ workload: Plan.Workload, on setup: Setup) -> Bool {
        workload == self.workload ?? workload && (workload != .numbered || setup.hasPlugs)
            && faults.allSatisfy { $0.applies(to: workload) }
    }

    func run() throws {
        try report.begin(isVerbose: verbose)
        // The seed selects the journal, because an inherited setting would change the run. A small one has many
        // checkpoints.
        unsetenv("HOLDFAST_JOURNAL")
        if seed.isMultiple(of: 2) { setenv("HOLDFAST_JOURNAL", "0:65536", 1) }
        // The backlogs are too small for the usual trigger.
        setenv("HOLDFAST_COMPACTION", seed.isMultiple(of: 3) ? "3000:eager" : "", 1)
        scheduler_start(seed)
        Task { [self] in
            do {
                if conformance { try await checkConformance() } else { try await runScenario() }
                report.pass()
            } catch {
                report.fail("\(error)")
            }
        }
        scheduler_run()
    }

    private func runScenario() async throws {
        let weighted =
            [.detection, .successor, .lead, .lead, .delivery, .deadLetters] + Array(repeating: Kind.faults, count: 12)
        switch scenario ?? (faults.isEmpty && workload == nil ? choose(weighted) : .faults) {
        case .faults: try await Scenario(Plan(self)).run()
        case .detection: try await DetectionScenario(Plan(self)).run()
        case .successor: try await SuccessorScenario(Plan(self)).run()
        case .delivery: try await DeliveryScenario(Plan(self)).run()
        case .deadLetters: try await DeadLetterScenario(Plan(self)).run()
        case .lead: try await LeadScenario(Plan(self)).run()
        }
    }
}
