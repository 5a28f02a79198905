import FoundationEssentials
import HoldfastTesting
import RaftApply
import ReplayStore

@testable import TestSupport

/// The rules that `FailoverStateMachine` must obey, whatever its log does to the entries.
struct StateMachineConformance: Sendable {
    let commands = FailoverConformanceCommands()

    /// Opens the state machine in a directory, or creates an empty one there.
    func open(_ path: String) async throws -> FailoverStateMachine {
        try await FailoverStateMachine.open(at: path, cluster: [1, 2, 3], options: .small)
    }

    /// All test cases of the suite.
    var cases: [ConformanceCase] {
        order + redelivery + sessions + sessionBounds + determinism + outcomes + snapshots + wrongSnapshots + parts
            + digests
    }

    // MARK: Machines

    /// Creates a test case whose state machine has applied the set-up commands and `steps` copies of the `step`
    /// command.
    func machineCase(
        _ rule: ConformanceRule,
        _ name: String,
        steps: Int = 0,
        _ body: @escaping @Sendable (FailoverStateMachine, inout ConformanceLog) async throws -> Void
    ) -> ConformanceCase {
        ConformanceCase(rule, name) { try await withLog(steps: steps, body) }
    }

    /// Runs `body` with a new state machine and the log that it has applied, and closes the machine afterwards.
    ///
    /// The log has the set-up commands and `steps` copies of the `step` command.
    func withLog(steps: Int = 0, _ body: (FailoverStateMachine, inout ConformanceLog) async throws -> Void) async throws
    {
        var log = ConformanceLog(commands, steps: steps)
        try await withMachine(after: log.entries) { (machine, _) in try await body(machine, &log) }
    }

    /// Runs `body` with a new machine that has applied `entries`, and closes it.
    func withMachine(
        after entries: [LogEntry] = [],
        _ body: (_ machine: inout FailoverStateMachine, _ path: String) async throws -> Void
    ) async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("machine")
        var machine = try await open(path)
        do {
            try await apply(entries, to: machine)
            try await body(&machine, path)
        } catch {
            await machine.close()
            throw error
        }
        await machine.close()
    }

    /// A log with `count` random commands of every kind.
    func randomLog(_ seed: UInt64, count: Int = 80) -> ConformanceLog {
        var random = SplitMix64(seed: seed)
        var log = ConformanceLog(commands)
        log.addRandom(commands, count, &random)
        return log
    }

    /// Closes a machine, and opens it again.
    func restart(_ machine: inout FailoverStateMachine, at path: String) async throws {
        await machine.close()
        machine = try await open(path)
    }

    /// The digest of a new machine that has applied `entries`.
    func digest(of entries: [LogEntry], in batches: [Int] = []) async throws -> String {
        var digest = ""
        try await withMachine { (machine, _) in
            try await apply(entries, to: machine, in: batches)
            digest = try await machine.digest().digest
        }
        return digest
    }

    /// Applies entries in batches of the given sizes, then the remaining entries in one batch.
    @discardableResult
    func apply(_ entries: [LogEntry], to machine: FailoverStateMachine, in batches: [Int] = []) async throws
        -> [AppliedEntry]
    {
        var results: [AppliedEntry] = []
        var start = 0
        for size in batches + [entries.count] where start < entries.count {
            let end = min(entries.count, start + size)
            results += try await machine.apply(Array(entries[start..<end]))
            start = end
        }
        return results
    }

    /// Reads the counter that the suite observes, by adding a `look` command to `log` and applying it to `machine`.
    func value(of machine: FailoverStateMachine, _ log: inout ConformanceLog) async throws -> Int {
        let result = try await machine.apply([log.add(commands.look)])
        guard case .executed(let outcome)? = result.first?.outcome, let value = commands.value(outcome) else {
            throw ConformanceFailure("a read did not return the value: \(result)")
        }
        return value
    }

    func outcome(_ results: [AppliedEntry]) throws -> ProposalOutcome {
        guard results.count == 1, let result = results.first else {
            throw ConformanceFailure("one entry gave \(results.count) results")
        }
        return result.outcome
    }

    func executed(_ results: [AppliedEntry]) throws -> [UInt8] {
        guard case .executed(let bytes) = try outcome(results) else {
            throw ConformanceFailure("a command was not executed: \(results)")
        }
        return bytes
    }
}
