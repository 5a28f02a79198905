import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Writes that pass through a pipe", .timeout(minutes: 5), .throttled) struct PipedInputTests {
    private let store: ToolStore
    /// The environment of the tool, which saves unqueued input in the test's directory.
    private let environment: [String: String]

    init() throws {
        store = try ToolStore()
        environment = ["TMPDIR": store.directory.path, "PATH": "\(Tool.path("")):/usr/bin:/bin", "S": store.path]
    }

    private func shell(_ script: String) async throws -> Tool.Outcome {
        try await Tool.runBeside(["-c", script], program: "/bin/sh", environment: environment)
    }

    private func keys(in text: String) -> [Int] {
        text.matches(of: /"key":"k([0-9]+)"/).compactMap { Int($0.output.1) }
    }

    private func queued(_ region: String) throws -> [Int] {
        keys(in: try store.run("records", "--region", region).output)
    }

    private func saved() throws -> [Int] {
        try FileManager.default.contentsOfDirectory(atPath: store.directory.path).filter { $0.hasSuffix(".jsonl") }
            .flatMap { keys(in: try String(contentsOfFile: store.directory.appending($0), encoding: .utf8)) }
    }

    @Test("an append whose end is missing or malformed is not queued", arguments: ["", #"{"key":"#])
    func unfinished(end: String) async throws {
        let input = #"{"key":"k1","value":"v","continues":true}"# + "\n\(end)"
        let outcome = try await shell("echo '\(input)' | holdfast append $S --region eu --skip-malformed")
        #expect(try outcome.status == 65 && queued("eu").isEmpty && saved() == [1])
    }

    @Test("an export cannot follow writes that were drained, but a delivery can") func afterDrain() async throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        try store.run("append", "--region", "ap", input: ToolStore.lines(4...4))
        try store.run("drain", "--region", "ap")
        let refusal = try await shell(
            "holdfast records $S --region eu --values base64 | holdfast append $S --region ap"
        )
        #expect(try refusal.errorOutput.contains("--force") && queued("ap").isEmpty)
        #expect(!refusal.errorOutput.contains("holdfast append"))
        _ = try await shell("holdfast replay $S --region eu --once --exec 'holdfast append $S --region ap'")
        #expect(try queued("ap") == [1, 2, 3])
    }

    @Test("a replay that appends to its own queue keeps the writes") func loop() async throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        try store.run("region replay", "eu", "--attempts-max", "1")
        let outcome = try await shell(
            "holdfast replay $S --region eu --once --verbose --exec 'holdfast append $S --region ap --region eu'"
        )
        #expect(outcome.status == 1 && outcome.errorOutput.contains("own queue of 'eu'"), "\(outcome.errorOutput)")
        #expect(try queued("eu") == [1, 2, 3] && queued("ap").isEmpty && saved().isEmpty)
    }

    @Test("an append that fails saves no batch that the replay keeps") func failedDelivery() async throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        try store.run("region replay", "eu", "--attempts-max", "1")
        for options in ["--region mars", "--region ap --no-such-option"] {
            _ = try await shell(
                "holdfast replay $S --region eu --once --exec 'env -u HOLDFAST_VIA holdfast append $S \(options)'"
            )
            #expect(try queued("eu") == [1, 2, 3] && saved().isEmpty)
            try store.run("region resume", "eu")
        }
    }

    @Test("a store's own writes that a drain brings back are saved") func ownWrites() async throws {
        try store.run("append", "--region", "eu", input: #"{"key":"k1","value":"v"}"#)
        _ = try await shell("holdfast replay $S --region eu --once --exec 'holdfast append $S --region ap'")
        let outcome = try await shell("holdfast drain $S --region ap | holdfast append $S --region eu")
        #expect(outcome.status == 1 && outcome.errorOutput.contains("--as-new"), "\(outcome.errorOutput)")
        #expect(try saved() == [1])
    }

    @Test("input for many regions is committed in smaller batches, which end between appends") func manyRegions() throws
    {
        let names = (1...100).map { "r\($0)" }
        let path = store.directory.appending("wide")
        _ = try Tool.run(["init", path, "--local", "r1", "--regions", names.joined(separator: ",")])
        // A commit can hold 44 of these writes.
        let value = String(repeating: "x", count: 60_000)
        let lines = (1...60).map { #"{"key":"k\#($0)","value":"\#(value)","continues":\#($0 % 10 > 0)}"# }
        let outcome = try Tool.run(
            ["append", path, "--print-acks"] + names.flatMap { ["--region", $0] },
            input: lines.joined(separator: "\n")
        )
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        let ends = try outcome.lines.compactMap { try object($0)?["through"] as? Int }
        #expect(ends.last == 60 && ends.allSatisfy { $0 % 10 == 0 }, "\(Set(ends))")
        #expect(keys(in: try Tool.run(["records", path, "--region", "r100"]).output) == Array(1...60))
    }

    @Test(
        "each drained write is queued or saved, whatever makes the append behind a filter fail",
        arguments: Rounds.quarter([
            "--region ap --batch 100", "--region mars", "--region ap --if-epoch 9", "--region ap --no-such-option",
            "--region ap --batch 1 --batch 2",
        ])
    )
    func refused(options: String) async throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...1000))
        try store.run("region limits", "ap", "--entries", "250")
        // The filter prints nothing before the drain has ended, so it has the only copy of the writes.
        let outcome = try await shell("holdfast drain $S --region eu | tac | tac | holdfast append $S \(options)")
        #expect(
            outcome.status != 0 && outcome.errorOutput.contains("is saved in '\(store.directory.path)/"),
            "\(outcome.errorOutput)"
        )
        #expect(try queued("ap") + saved() == Array(1...1000))
    }

    @Test("the lines from a malformed one on are saved, with those of its batch") func malformed() async throws {
        let append = try RunningTool(
            ["append", store.path, "--region", "eu", "--batch", "4"],
            environment: environment
        )
        try append.write(ToolStore.lines(1...6) + #"{"key":"k7"}"# + "\n" + ToolStore.lines(8...9))
        #expect(try await append.end() == 65)
        #expect(try (queued("eu"), saved()) == ([1, 2, 3, 4], [5, 6, 7, 8, 9]))
    }

    @Test("drained writes that return to their queue are saved, and the advised command queues them")
    func returned() async throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...300))
        // Before any drain, duplicates are harmless.
        #expect(try await shell("holdfast records $S --values hex | holdfast append $S --region eu").status == 0)
        #expect(try saved() == [])
        let outcome = try await shell(
            "holdfast drain $S --region eu | grep -v '\"k7\"' | holdfast append $S --region eu"
        )
        let wanted = (1...300).filter { $0 != 7 }
        #expect(try (outcome.status, saved()) == (1, wanted), "\(outcome.errorOutput)")
        // One drained write has not returned, and could be a newer one that the region has received.
        let advised = String(try #require(outcome.errorOutput.split(separator: "\n").last))
        #expect(try await shell(advised).errorOutput.contains("add --force") && queued("eu") == [])
        #expect(try await shell(advised + " --force").status == 0)
        #expect(try queued("eu") == wanted)
    }

    @Test("an interrupted append says how far it got, and saves the rest") func interrupted() async throws {
        let arguments = ["append", store.path, "--region", "eu", "--batch", "4", "--print-acks"]
        let append = try RunningTool(arguments, environment: environment)
        try append.write(ToolStore.lines(1...6))
        try await poll { !append.output.isEmpty }
        #expect(try await append.end(by: SIGTERM) == 143)
        #expect(append.errors.contains("4 writes are queued, through line 4"), "\(append.errors)")
        #expect(try (queued("eu"), saved()) == ([1, 2, 3, 4], [5, 6]))
    }

    @Test("an append with an open pipe commits what it has read, and leaves the store to a replay") func idle()
        async throws
    {
        let append = try RunningTool(
            ["append", store.path, "--region", "eu", "--print-acks"],
            environment: environment
        )
        for round in 1...2 {
            try append.write(ToolStore.lines(round...round))
            try await poll { append.output.count { $0 == "\n" } == round }
            let replay = try await shell("holdfast replay $S --region eu --once --exec cat --wait 2min")
            #expect(keys(in: replay.output) == [round], "\(replay.errorOutput)")
        }
        #expect(try await append.end() == 0)
    }

    @Test("a drain to a device removes entries only with --yes") func device() async throws {
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        #expect(try await shell("holdfast drain $S --region eu >/dev/null").status == 64)
        #expect(try queued("eu") == [1, 2, 3])
        #expect(try await shell("holdfast drain $S --region eu --yes >/dev/null").status == 0)
        #expect(try queued("eu") == [])
    }
}
