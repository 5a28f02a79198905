import HoldfastTesting
import RaftApply
import ReplayStore

@testable import TestSupport

extension StateMachineConformance {
    // MARK: Each command is executed once

    var sessions: [ConformanceCase] {
        [
            ConformanceCase(.retries, "a repeated command is not executed again, and has the same outcome") {
                try await repeatedCommand(restarting: false)
            },
            ConformanceCase(.retries, "a command that is repeated after a restart is not executed again") {
                try await repeatedCommand(restarting: true)
            },
            machineCase(.retries, "a command that occurs twice in one batch is executed once") { machine, log in
                let before = try await value(of: machine, &log)
                let session = log.session
                let entries = (0..<3).map { _ in log.add(commands.step, session, 60) }
                let results = try await machine.apply(entries)
                try require(Set(results.map(\.outcome)).count, is: 1, "outcomes")
                try require(abs(try await value(of: machine, &log) - before), is: 1, "steps that were executed")
            },
            machineCase(.retries, "a command is executed even if a later one of its session was executed before") {
                machine,
                log in
                let before = try await value(of: machine, &log)
                let session = log.open()
                let entries = [log.last] + [4, 2, 3, 1].map { log.add(commands.step, session, UInt64($0)) }
                try await apply(entries, to: machine)
                try require(abs(try await value(of: machine, &log) - before), is: 4, "steps that were executed")
            },
            machineCase(.retries, "all outcomes of the window are kept") { machine, log in
                let session = log.open()
                try await apply([log.last], to: machine)
                var first: [[UInt8]] = []
                for sequence in 1...20 as ClosedRange<UInt64> {
                    first.append(try executed(try await machine.apply([log.add(commands.step, session, sequence)])))
                }
                for sequence in (1...20 as ClosedRange<UInt64>).reversed() {
                    let again = try executed(try await machine.apply([log.add(commands.step, session, sequence)]))
                    try require(again, is: first[Int(sequence) - 1], "the outcome of command \(sequence)")
                }
            },
            machineCase(.retries, "sessions are independent") { machine, log in
                let before = try await value(of: machine, &log)
                let (first, second) = (log.open(), log.open())
                let opened = Array(log.entries.suffix(2))
                let entries = opened + [first, second].map { log.add(commands.step, $0, 1) }
                try await apply(entries, to: machine)
                try require(abs(try await value(of: machine, &log) - before), is: 2, "steps that were executed")
            },
            machineCase(.retries, "a command of an unknown session expires without being executed") { machine, log in
                let before = try await value(of: machine, &log)
                let nobody = SessionID(index: 1, nonce: 77)
                let results = try await machine.apply([log.add(commands.step, nobody, 1)])
                try require(try outcome(results), is: .sessionExpired, "the outcome")
                try require(try await value(of: machine, &log), is: before, "the value")
            },
            machineCase(.retries, "a repeated proposal to open a session opens another one") { machine, log in
                let before = try await value(of: machine, &log)
                let session = log.open()
                let opened = log.last
                try await apply([opened, log.add(commands.step, session, 1)], to: machine)
                // Repeat the command that opened the session. It must not reset the session, because the machine would
                // then forget which of the session's commands it has executed.
                let again = log.add(try CommandEnvelope(decoding: opened.command))
                try await apply([again, log.add(commands.step, session, 1)], to: machine)
                try require(abs(try await value(of: machine, &log) - before), is: 1, "steps that were executed")
            },
        ]
    }

    private func repeatedCommand(restarting: Bool) async throws {
        var log = ConformanceLog(commands)
        try await withMachine(after: log.entries) { (machine, path) in
            let session = log.session
            let first = try executed(try await machine.apply([log.add(commands.step, session, 50)]))
            let before = try await value(of: machine, &log)
            if restarting { try await restart(&machine, at: path) }
            let again = try executed(try await machine.apply([log.add(commands.step, session, 50)]))
            try require(again, is: first, "the outcome")
            try require(try await value(of: machine, &log), is: before, "the value")
        }
    }

    var sessionBounds: [ConformanceCase] {
        [
            machineCase(.retries, "a command whose outcome the client has confirmed expires if it is repeated") {
                machine,
                log in
                let session = log.open()
                let opened = log.last
                let steps = (1...5).map { log.add(commands.step, session, UInt64($0)) }
                try await apply([opened] + steps + [log.add(commands.step, session, 6, respondedBelow: 4)], to: machine)
                let before = try await value(of: machine, &log)
                let results = try await machine.apply([log.add(commands.step, session, 3)])
                try require(try outcome(results), is: .sessionExpired, "the confirmed command's outcome")
                let kept = try await machine.apply([log.add(commands.step, session, 4)])
                _ = try executed(kept)
                try require(try await value(of: machine, &log), is: before, "the value")
            },
            machineCase(.retries, "a confirmation of outcomes cannot be withdrawn") { machine, log in
                let session = log.open()
                try await apply([log.last, log.add(commands.step, session, 9, respondedBelow: 9)], to: machine)
                let before = try await value(of: machine, &log)
                let results = try await machine.apply([log.add(commands.step, session, 8, respondedBelow: 1)])
                try require(try outcome(results), is: .sessionExpired, "the outcome")
                try require(try await value(of: machine, &log), is: before, "the value")
            },
            machineCase(
                .retries,
                "a command above the window is refused as overloaded, and is executed when there is room"
            ) {
                machine,
                log in
                let session = log.open()
                try await apply([log.last], to: machine)
                let before = try await value(of: machine, &log)
                let above = 1 + ReplicationLimits.sessionWindow
                let refused = try await machine.apply([log.add(commands.step, session, above)])
                try require(try outcome(refused), is: .overloaded, "the outcome above the window")
                try require(try await value(of: machine, &log), is: before, "the value")
                _ = try executed(try await machine.apply([log.add(commands.step, session, above - 1)]))
                let room = try await machine.apply([log.add(commands.step, session, above, respondedBelow: 2)])
                _ = try executed(room)
                try require(abs(try await value(of: machine, &log) - before), is: 2, "steps that were executed")
            },
            machineCase(.retries, "above the session limit, the least recently used session expires") {
                machine,
                log in
                let (first, second) = (log.open(), log.open())
                var entries = Array(log.entries.suffix(2))
                let opened = entries[0]
                entries.append(log.add(commands.step, first, 1))
                entries.append(log.add(commands.step, second, 1))
                // Open sessions up to the limit, then use the log's own session, so that `first` is the least recently
                // used. Opening one more session then evicts `first`.
                for _ in 0..<(ReplicationLimits.sessionsMax - 3) {
                    _ = log.open()
                    entries.append(log.last)
                }
                entries.append(log.add(commands.look))
                _ = log.open()
                entries.append(log.last)
                try await apply(entries, to: machine)
                let before = try await value(of: machine, &log)
                let gone = try await machine.apply([log.add(commands.step, first, 1)])
                try require(try outcome(gone), is: .sessionExpired, "the outcome of the oldest")
                _ = try executed(try await machine.apply([log.add(commands.step, second, 1)]))
                // A late copy of the command that opened the session does not open it again.
                let late = log.add(try CommandEnvelope(decoding: opened.command))
                try await apply([late], to: machine)
                let still = try await machine.apply([log.add(commands.step, first, 1)])
                try require(try outcome(still), is: .sessionExpired, "the outcome of the oldest, again")
                try require(try await value(of: machine, &log), is: before, "the value")
            },
        ]
    }

    // MARK: A refusal is an outcome; an entry that cannot be applied stops the machine

    var outcomes: [ConformanceCase] {
        [
            machineCase(.refusals, "a refused command does not stop the machine") { machine, log in
                let before = try await value(of: machine, &log)
                _ = try executed(try await machine.apply([log.add(commands.refused)]))
                try require(try await value(of: machine, &log), is: before, "the value")
                try await apply([log.add(commands.step)], to: machine)
                try require(abs(try await value(of: machine, &log) - before), is: 1, "steps that were executed")
            },
            machineCase(.refusals, "a refusal is stored as the outcome of its command") { machine, log in
                let session = log.session
                let first = try executed(try await machine.apply([log.add(commands.refused, session, 50)]))
                // A proposal that reuses a session and sequence number gets the stored outcome, even if its command is
                // different.
                let again = try executed(try await machine.apply([log.add(commands.step, session, 50)]))
                try require(again, is: first, "the outcome")
            },
            ConformanceCase(.refusals, "an invalid command stops the machine before this entry") {
                try await stops(at: [1, 2, 3])
            },
            ConformanceCase(.refusals, "a damaged command stops the machine before this entry") {
                var log = ConformanceLog(commands)
                var bytes = log.add(commands.step).command
                bytes[bytes.count / 2] ^= 4
                try await stops(at: bytes)
            },
            ConformanceCase(.versions, "an unknown kind of command stops the machine before this entry") {
                try await stops(at: nil, kind: 255, version: 1, with: .unknownCommand)
            },
            ConformanceCase(.versions, "a command of a newer version stops the machine before this entry") {
                try await stops(at: nil, kind: commands.step.kind, version: 255, with: .unknownCommand)
            },
        ]
    }

    /// Applies a batch with an invalid entry in the middle, and expects the machine to stop before that entry.
    ///
    /// The entry consists of the bytes `command`. If that is nil, it is a well-formed envelope with `kind` and
    /// `version`.
    private func stops(
        at command: [UInt8]?,
        kind: UInt8 = 0,
        version: UInt8 = 1,
        with expected: HoldfastError.Code? = nil
    ) async throws {
        var log = ConformanceLog(commands, steps: 1)
        let before = log.entries
        let whole = try await digest(of: before)
        let bad: LogEntry
        if let command {
            bad = LogEntry(index: log.last.index + 5, term: 1, command: command)
        } else {
            let id = ProposalID(session: log.session, sequence: 100)
            bad = log.add(
                CommandEnvelope(id: id, respondedBelow: 1, now: log.now, kind: kind, kindVersion: version, payload: [])
            )
        }
        let after = LogEntry(index: bad.index + 1, term: 1, command: log.add(commands.step, log.session, 101).command)
        let directory = try TemporaryDirectory()
        let path = directory.appending("machine")
        for round in 0..<2 {
            let machine = try await open(path)
            let code = await code { _ = try await machine.apply(before + [bad, after]) }
            // After the failure, a machine may mark its state as unusable. If so, it is empty when it is reopened in
            // the second round, and fails at the bad entry again.
            let found = try await machine.digest()
            await machine.close()
            try require(code != nil, "round \(round): the machine did not stop")
            if let expected { try require(code, is: expected, "the error") }
            try require(found.position.index < bad.index, "round \(round): the index is \(found.position.index)")
            if round == 0, found.position.index == before.last?.index {
                try require(found.digest, is: whole, "the state before the entry")
            }
        }
    }
}
