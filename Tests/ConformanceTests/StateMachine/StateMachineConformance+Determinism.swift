import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore

@testable import TestSupport

extension StateMachineConformance {
    // MARK: The state depends only on the log

    var determinism: [ConformanceCase] {
        let seeds = (1...8 as ClosedRange<UInt64>).map { seed in
            ConformanceCase(.effects, "the state does not depend on the batches (seed \(seed))") {
                var random = SplitMix64(seed: seed)
                var log = ConformanceLog(commands)
                log.addRandom(commands, 150, &random)
                let whole = try await digest(of: log.entries)
                let batches = (0..<log.entries.count).map { _ in Int.random(in: 1...9, using: &random) }
                try require(try await digest(of: log.entries, in: batches), is: whole, "in batches of 1 to 9")
                let ones = Array(repeating: 1, count: log.entries.count)
                try require(try await digest(of: log.entries, in: ones), is: whole, "one by one")
            }
        }
        return seeds + [
            ConformanceCase(.effects, "restarts between batches do not change the state") {
                var random = SplitMix64(seed: 21)
                var log = ConformanceLog(commands)
                log.addRandom(commands, 100, &random)
                let whole = try await digest(of: log.entries)
                let directory = try TemporaryDirectory()
                var (start, found) = (0, "")
                while start < log.entries.count {
                    let end = min(log.entries.count, start + Int.random(in: 5...40, using: &random))
                    let machine = try await open(directory.appending("machine"))
                    try await apply(Array(log.entries[start..<end]), to: machine)
                    found = try await machine.digest().digest
                    await machine.close()
                    start = end
                }
                try require(found, is: whole, "the digest")
            },
            ConformanceCase(.effects, "outcomes do not depend on the batches") {
                let entries = randomLog(22, count: 120).entries
                var outcomes: [[ProposalOutcome]] = []
                for size in [entries.count, 1, 7] {
                    try await withMachine { (machine, _) in
                        let batches = Array(repeating: size, count: entries.count)
                        outcomes.append(try await apply(entries, to: machine, in: batches).map(\.outcome))
                    }
                }
                try require(outcomes[1] == outcomes[0] && outcomes[2] == outcomes[0], "outcomes differ")
            },
            ConformanceCase(.effects, "the state depends on the times in the commands") {
                var log = ConformanceLog(commands)
                var later = ConformanceLog(commands)
                later.now = later.now.advanced(by: 1000)
                for _ in 0..<3 {
                    log.add(commands.step)
                    later.add(commands.step)
                }
                let first = try await digest(of: log.entries)
                try require(try await digest(of: log.entries), is: first, "the same times")
                try require(try await digest(of: later.entries) != first, "the state does not depend on the time")
            },
            machineCase(
                .effects,
                "a command with a time too far ahead is refused, and can be repeated with a correct time"
            ) {
                machine,
                log in
                let before = try await value(of: machine, &log)
                let right = log.now
                log.now = right.advanced(by: ReplicationLimits.clockStepMilliseconds + 1000)
                let session = log.session
                let far = try await machine.apply([log.add(commands.step, session, 50)])
                log.now = right
                try require(try await value(of: machine, &log), is: before, "the value")
                let again = try await machine.apply([log.add(commands.step, session, 50)])
                try require(try outcome(again) != (try outcome(far)), "the refusal was kept as its outcome")
                try require(abs(try await value(of: machine, &log) - before), is: 1, "steps that were executed")
            },
            machineCase(.effects, "an earlier time than the last one is replaced by the last one") { machine, log in
                log.now = log.now.advanced(by: -5_000_000)
                _ = try executed(try await machine.apply([log.add(commands.step)]))
            },
        ]
    }

    // MARK: Commands that are larger than an entry

    var parts: [ConformanceCase] {
        let large = commands.large(40_000)
        return [
            ConformanceCase(.parts, "a command in parts is executed with its last part") {
                try await inParts(large, order: [0, 1, 2, 3], executed: 1)
            },
            ConformanceCase(.parts, "the parts before the last one can come in any order") {
                try await inParts(large, order: [2, 0, 1, 3], executed: 1)
            },
            ConformanceCase(.parts, "repeated parts count once") {
                try await inParts(large, order: [0, 0, 1, 2, 1, 3, 3], executed: 1)
            },
            ConformanceCase(.parts, "the last part without the others executes nothing") {
                try await inParts(large, order: [0, 2, 3], executed: 0)
                try await inParts(large, order: [0, 2, 3, 1, 3], executed: 1)
            },
            ConformanceCase(.parts, "staged parts are included in the state, and survive a restart") {
                var log = ConformanceLog(commands)
                let parts = log.parts(large, log.session, 70, count: 4)
                let none = try await digest(of: log.entries)
                for part in parts.dropLast() { log.add(part) }
                let staged = try await digest(of: log.entries)
                try require(staged != none, "the staged parts are not included in the state")
                try await withMachine(after: log.entries) { (machine, path) in
                    try await restart(&machine, at: path)
                    _ = try executed(try await machine.apply([log.add(parts[3])]))
                }
            },
        ]
    }

    private func inParts(_ command: ConformanceCommand, order: [Int], executed: Int) async throws {
        try await withLog { (machine, log) in
            let before = try await value(of: machine, &log)
            let parts = log.parts(command, log.session, 70, count: 4)
            for part in order { try await apply([log.add(parts[part])], to: machine) }
            try require(abs(try await value(of: machine, &log) - before), is: executed, "commands that were executed")
        }
    }

    // MARK: Digests

    var digests: [ConformanceCase] {
        [
            machineCase(.digests, "a digest entry stores the digest of the state before it", steps: 5) { machine, log in
                let digest = try await machine.digest().digest
                let entry = log.addDigest()
                try await apply([entry], to: machine)
                try require(try await machine.storedDigests()[entry.index], is: digest, "the stored digest")
            },
            ConformanceCase(.digests, "the digest does not depend on the batches") {
                var log = ConformanceLog(commands)
                for _ in 0..<4 {
                    log.add(commands.step)
                    log.addDigest()
                    log.add(commands.step)
                }
                var stored: [[UInt64: String]] = []
                for size in [100, 1, 3] {
                    try await withMachine { (machine, _) in
                        try await apply(log.entries, to: machine, in: Array(repeating: size, count: 100))
                        stored.append(try await machine.storedDigests())
                    }
                }
                try require(stored[0].count, is: 4, "stored digests")
                try require(stored[1] == stored[0] && stored[2] == stored[0], "the digests differ")
            },
            ConformanceCase(.digests, "the last \(ReplicationLimits.digestsMax) are kept") {
                var log = ConformanceLog(commands)
                var indices: [UInt64] = []
                for _ in 0..<(ReplicationLimits.digestsMax + 3) { indices.append(log.addDigest().index) }
                try await withMachine(after: log.entries) { (machine, _) in
                    let kept = try await machine.storedDigests().keys.sorted()
                    try require(kept, is: Array(indices.suffix(ReplicationLimits.digestsMax)), "the indices")
                }
            },
        ]
    }
}
