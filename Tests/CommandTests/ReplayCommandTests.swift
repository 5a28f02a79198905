import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("How a replay command exits, and what it reads", .throttled) struct ReplayCommandTests {
    @Test("a command that cannot connect parks no write: ssh by default, and curl if it is named")
    func transports() throws {
        let receiver = try CommandReceiver(1...5)
        try receiver.store.run("region replay", "eu", "--attempts-max", "1", "--exhausted", "park")
        func dead(_ command: String, _ options: String...) throws -> Int? {
            let arguments = ["replay", receiver.store.path, "--region", "eu", "--once", "--give-up-after", "50ms"]
            let outcome = try Tool.run(arguments + ["--exec", command] + options)
            #expect(outcome.status == 75, "\(command): \(outcome.errorOutput)")
            return try receiver.store.statistics("eu")["dead"] as? Int
        }
        #expect(try dead("exit 255") == 0)
        for code in [5, 6, 7, 18, 28, 35, 52, 55, 56, 60, 92] {
            #expect(try dead("exit \(code)", "--unreachable-exit", "curl") == 0)
        }
        #expect(try dead("exit 3", "--unreachable-exit", "curl,3") == 0)
        // The exit code of `curl -f` for an HTTP error.
        let refused = try receiver.run("exit 22", "--once", "--unreachable-exit", "curl")
        #expect(refused.errorOutput.contains("Refused: "), "\(refused.errorOutput)")
        #expect(try receiver.store.statistics("eu")["dead"] as? Int ?? 0 > 0)
        for codes in ["", "0", "256", "ssh", "7,,8"] {
            #expect(try receiver.run("true", "--once", "--unreachable-exit", codes).status == 64, "'\(codes)'")
        }
    }

    @Test(
        "replay acknowledges only batches that the command has read completely, and says how much it read",
        arguments: Rounds.sample(
            [
                "head -n 1 >> received", "head -n 1 /dev/stdin >> received",
                "read -r line; printf '%s\\n' \"$line\" >> received",
            ],
            step: 2
        )
    )
    func partlyRead(script: String) throws {
        let receiver = try CommandReceiver(1...17)
        let outcome = try receiver.run(script, "--once", "--verbose")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains(/it had read only 15? of 16 entries/), "\(outcome.errorOutput)")
        // Each entry arrives, because a batch of one entry is read completely.
        #expect(withoutRepetitions(try receiver.sequences()) == Array(1...17), "\(script)")
        #expect(try receiver.store.statistics("eu")["dead"] as? Int == 0)
    }

    @Test(
        "a command that does not pass its input on removes no entry, and parks none",
        arguments: ["true", "cat < /dev/null", "exec 0<&-", ": < /dev/stdin"]
    )
    func notRead(script: String) throws {
        let receiver = try CommandReceiver(1...3)
        try receiver.store.run("region replay", "eu", "--attempts-max", "1", "--exhausted", "park")
        let outcome = try receiver.run(script, "--once", "--give-up-after", "50ms")
        #expect(outcome.status == 75, "\(outcome.errorOutput)")
        #expect(try receiver.store.statistics("eu")["entries"] as? Int == 3)
    }

    /// A store whose queue has two appends of 20 writes, each larger than the buffer of a pipe.
    private func largeAppends() throws -> CommandReceiver {
        let receiver = try CommandReceiver(1...1, region: "ap")
        let value = String(repeating: "x", count: 5000)
        let lines = (1...40).map {
            #"{"origin":"us","incarnation":0,"sequence":\#($0),"key":"k","value":"\#(value)","#
                + #""continues":\#($0 % 20 > 0)}"#
        }
        try receiver.store.run("append", "--region", "eu", input: lines.joined(separator: "\n"))
        return receiver
    }

    @Test(
        "a command may read in blocks, or open its input by name",
        arguments: ["dd bs=777 status=none", "cat /dev/stdin"]
    )
    func otherwiseRead(reader: String) throws {
        let receiver = try largeAppends()
        let outcome = try receiver.run("\(reader) >> received", "--once")
        #expect(outcome.status == 0 && !outcome.errorOutput.contains("read "), "\(outcome.errorOutput)")
        #expect(try receiver.sequences() == Array(1...40))
    }

    @Test("a command receives its whole batch although the replay is killed") func killed() async throws {
        let receiver = try largeAppends()
        let script = "dd bs=100 count=1 status=none > part; kill -9 $PPID; cat >> part; mv part received"
        #expect(try receiver.run(script, "--once").isSignalled)
        try await poll { receiver.has("received") }
        #expect(try receiver.sequences() == Array(1...20))
    }

    @Test("appends stay whole in a store that a command fills") func boundaries() throws {
        let receiver = try largeAppends()
        let other = try ToolStore()
        #expect(try receiver.run("\"$HOLDFAST\" append '\(other.path)' --region eu", "--once").status == 0)
        let ends = try other.rows("records").filter { $0["continues"] == nil }
        #expect(ends.map { $0["sequence"] as? Int } == [20, 40])
    }
}
