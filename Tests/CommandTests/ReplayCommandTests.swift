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
            ["head -n 1 >> received", "read -r line; printf '%s\\n' \"$line\" >> received"],
            step: 2
        )
    )
    func partlyRead(script: String) throws {
        let receiver = try CommandReceiver(1...17)
        let outcome = try receiver.run(script, "--once", "--verbose")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(outcome.errorOutput.contains("it had read only 1 of 16 entries"), "\(outcome.errorOutput)")
        // Each entry arrives, because a batch of one entry is read completely.
        #expect(withoutRepetitions(try receiver.sequences()) == Array(1...17), "\(script)")
        #expect(try receiver.store.statistics("eu")["dead"] as? Int == 0)
    }

    @Test("a command may read in blocks, or open its input by name, which causes one warning")
    func otherwiseRead() throws {
        let receiver = try CommandReceiver(1...40)
        let blocks = try receiver.run("dd bs=7 of=block status=none; cat block >> received", "--once")
        #expect(blocks.status == 0 && !blocks.errorOutput.contains("read "), "\(blocks.errorOutput)")
        #expect(withoutRepetitions(try receiver.sequences()) == Array(1...40), "blocks")
        try receiver.store.run("append", "--region", "eu", input: ToolStore.lines(41...80))
        let named = try receiver.run("cat /dev/stdin >> named", "--once")
        #expect(named.status == 0, "\(named.errorOutput)")
        #expect(try receiver.sequences("named") == Array(41...80))
        #expect(named.errorOutput.ranges(of: "without reading its standard input").count == 1, "\(named.errorOutput)")
    }
}
