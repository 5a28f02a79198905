import FoundationEssentials
import HoldfastTesting
import RaftApply
import ReplayStore

@testable import TestSupport

extension StateMachineConformance {
    // MARK: Entries come one after another; one index never has two commands

    var order: [ConformanceCase] {
        [
            ConformanceCase(.entries, "indices can have gaps") {
                let log = ConformanceLog(commands, steps: 20)
                try await withMachine { (machine, _) in
                    let results = try await apply(log.entries, to: machine)
                    try require(results.map(\.index), is: log.entries.map(\.index), "results are in order")
                    try require(machine.applied.index, is: log.last.index, "the applied index")
                }
            },
            ConformanceCase(.entries, "a result carries the ID of its proposal") {
                var log = ConformanceLog(commands)
                let entry = log.add(commands.step)
                try await withMachine { (machine, _) in
                    let results = try await apply(log.entries, to: machine)
                    let id = try CommandEnvelope(decoding: entry.command).id
                    try require(results.last?.id, is: id, "the proposal")
                }
            },
            machineCase(.entries, "an empty batch changes nothing") { machine, log in
                let before = try await machine.digest().digest
                try require(try await machine.apply([]).count, is: 0, "the number of results")
                try require(try await machine.digest().digest, is: before, "the digest")
            },
            ConformanceCase(.entries, "a different command at the last index stops the machine") {
                try await twoCommands(restarting: false)
            },
            ConformanceCase(.entries, "a different command at the last index stops the machine after a restart, too") {
                try await twoCommands(restarting: true)
            },
            machineCase(.entries, "a stopped machine applies no entries, and reports the reason") { machine, log in
                let digest = try await machine.digest().digest
                let bad = LogEntry(index: log.last.index, command: log.entries[0].command)
                let first = await code { _ = try await machine.apply([bad]) }
                let entry = log.add(commands.step)
                let second = await code { _ = try await machine.apply([entry]) }
                try require(
                    first != nil && second == first,
                    "it stopped with \(String(describing: first)), then \(String(describing: second))"
                )
                try require(try await machine.digest().digest, is: digest, "the digest")
            },
        ]
    }

    private func twoCommands(restarting: Bool) async throws {
        let log = ConformanceLog(commands, steps: 1)
        try await withMachine(after: log.entries) { (machine, path) in
            let digest = try await machine.digest().digest
            if restarting { try await restart(&machine, at: path) }
            let other = LogEntry(index: log.last.index, term: 1, command: log.entries[0].command)
            let code = await code { _ = try await machine.apply([other]) }
            try require(code, is: .logConflict, "the error")
            try require(try await machine.digest().digest, is: digest, "the digest")
        }
    }

    // MARK: Repeated entries are skipped; the applied index is stored in the transaction of the effects

    var redelivery: [ConformanceCase] {
        [
            machineCase(.repetition, "a repeated entry is skipped", steps: 1) { machine, log in
                let digest = try await machine.digest().digest
                let again = try await machine.apply([log.last])
                try require(try outcome(again), is: .skipped, "the outcome")
                try require(try await machine.digest().digest, is: digest, "the digest")
            },
            machineCase(.repetition, "a repeated log is skipped", steps: 30) { machine, log in
                let digest = try await machine.digest().digest
                let again = try await machine.apply(log.entries)
                try require(again.allSatisfy { $0.outcome == .skipped }, "every outcome is skipped")
                try require(try await machine.digest().digest, is: digest, "the digest")
            },
            ConformanceCase(.repetition, "a batch that begins below the applied index is applied from there on") {
                let log = ConformanceLog(commands, steps: 10)
                let (first, all) = (Array(log.entries.prefix(7)), log.entries)
                let whole = try await digest(of: all)
                try await withMachine(after: first) { (machine, _) in
                    let results = try await machine.apply(Array(all[4...]))
                    try require(results.prefix(3).allSatisfy { $0.outcome == .skipped }, "the first three are skipped")
                    try require(try await machine.digest().digest, is: whole, "the digest")
                }
            },
            ConformanceCase(.repetition, "the applied index survives a restart, and applied entries are skipped") {
                let log = ConformanceLog(commands, steps: 10)
                try await withMachine(after: log.entries) { (machine, path) in
                    let digest = try await machine.digest().digest
                    try await restart(&machine, at: path)
                    try require(machine.applied.index, is: log.last.index, "the applied index")
                    let again = try await machine.apply(log.entries)
                    try require(again.allSatisfy { $0.outcome == .skipped }, "every outcome is skipped")
                    try require(try await machine.digest().digest, is: digest, "the digest")
                }
            },
            ConformanceCase(.repetition, "after a crash, the applied index matches the state") {
                // Copying the directory between two batches captures the files as a process crash would leave them.
                let entries = randomLog(5, count: 40).entries
                let directory = try TemporaryDirectory()
                let path = directory.appending("machine")
                let machine = try await open(path)
                var digests: [UInt64: String] = [0: try await machine.digest().digest]
                for (number, entry) in entries.enumerated() {
                    _ = try await machine.apply([entry])
                    digests[entry.index] = try await machine.digest().digest
                    guard number % 9 == 0 else { continue }
                    let copy = directory.appending("copy-\(number)")
                    try FileManager.default.copyItem(atPath: path, toPath: copy)
                    let found = try await open(copy)
                    let (position, digest) = try await found.digest()
                    let applied = found.applied.index
                    try await apply(entries, to: found)
                    let whole = try await found.digest().digest
                    await found.close()
                    try require(position.index, is: applied, "the index of the digest")
                    try require(digest, is: digests[applied] ?? "none", "the state at index \(applied)")
                    try require(whole, is: try await self.digest(of: entries), "the final state")
                }
                await machine.close()
            },
            ConformanceCase(.repetition, "the term is not part of the state") {
                let log = ConformanceLog(commands, steps: 1)
                let other = log.entries.map { LogEntry(index: $0.index, term: $0.term + 7, command: $0.command) }
                try require(try await digest(of: other), is: try await digest(of: log.entries), "the digest")
            },
            ConformanceCase(.repetition, "the term is stored beside the index") {
                let log = ConformanceLog(commands)
                let other = log.entries.map { LogEntry(index: $0.index, term: 9, command: $0.command) }
                try await withMachine(after: other) { (machine, path) in
                    try await restart(&machine, at: path)
                    let stored = AppliedPosition(index: log.last.index, term: 9)
                    try require(machine.applied, is: stored, "the stored position")
                }
            },
            machineCase(
                .trimming,
                "sync returns an index between the one applied before it and the one applied after it"
            ) {
                machine,
                log in
                try require(try await machine.sync(), is: log.last.index, "the synced index")
                let entry = log.add(commands.step)
                _ = try await machine.apply([entry])
                try require(try await machine.sync(), is: entry.index, "the synced index")
            },
        ]
    }
}
