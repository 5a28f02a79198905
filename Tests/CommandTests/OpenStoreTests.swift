import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The tool beside a service", .timeout(minutes: 20), .throttled) struct OpenStoreTests {
    /// Uses that the store refuses, or that only print a plan, with their input.
    private static let refused: [(String, String?)] = [
        ("region fail STORE us", nil), ("region fail STORE eu --if-epoch 1", nil),
        ("region fail STORE eu --to us", nil),
        ("region switchover STORE ap", nil), ("region pause STORE mars", nil),
        ("ack STORE --region eu --through 99", nil),
        ("region limits STORE eu --entries 2 --overflow dropOldest", nil),
        ("region limits STORE --total-entries 900", nil),
        ("region limits STORE eu --entries 2 --overflow dropOldest --yes", nil), ("drain STORE --region sa", nil),
        ("dlq retry STORE --region eu --all --force", nil), ("dlq drop STORE --region eu --key k9 --yes", nil),
        ("append STORE --region eu --region ap --print-acks --batch 2", ToolStore.lines(1...3)),
        ("append STORE --region eu", ToolStore.lines(1...1) + ToolStore.lines(1...1).replacing("v1", with: "other")),
        ("append STORE --region eu --if-epoch 1", #"{"keyHex":"ff0a","kind":"delete"}"#),
        ("replay STORE --region sa --once --exec cat", nil),
    ]

    @Test(
        "each change prints the same and has the same effect as on a closed store",
        arguments: Rounds.sample(["json", "table"], step: 2)
    )
    func same(format: String) throws {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        let (original, path) = (directory.appending("original"), directory.appending("store"))
        try StoreSetup.Content.worked.make(original)
        let changes = SubcommandUse.all.filter { $0.kind == .changes && !$0.needsClosed }.map { ($0.command, $0.input) }
        for (command, input) in changes + Self.refused {
            let words = command.split(separator: " ").map { $0 == "STORE" ? path : String($0) } + ["--format", format]
            var results: [(text: String, facts: StoreFacts)] = []
            for isOpen in [false, true] {
                try copyStore(original, to: path)
                let service = isOpen ? try Service(opening: path) : nil
                let outcome = try Tool.run(words, input: input)
                #expect(try service?.close() ?? true)
                results.append(
                    (Self.timeless("\(outcome.status)\n\(outcome.output)\(outcome.errorOutput)"), try StoreFacts(path))
                )
                try FileManager.default.removeItem(atPath: path)
            }
            #expect(results[1].text == results[0].text, "\(command)")
            #expect(results[1].facts.differences(from: results[0].facts) == [], "\(command)")
        }
    }

    /// The text without times, the durations that depend on them, and the warning about a replay that may be running.
    private static func timeless(_ text: String) -> String {
        text.replacing(/,"warning":"The replay is not paused[^"]*"|warning +The replay is not paused.*\n/, with: "")
            .replacing(
                /"(at|oldest|before|now|moved|elapsed)Ms":-?[0-9]+|20[0-9-]{8}.[0-9:.]{8,}|[0-9.]+ ?m?s( back| forward)?\b/,
                with: ""
            )
    }

    @Test("a subcommand that needs a closed store names a way that works beside the service") func closed() throws {
        let store = try ToolStore()
        let service = try Service(opening: store.path)
        let ways = [
            ("compact", ["--in-place", "--yes"], "Stop that process"), ("check", ["--level", "deep"], "--level full"),
            ("digest", [], "holdfast queues"), ("dump", ["--consistent"], "without --consistent"),
            ("upgrade", [], "holdfast info"),
        ]
        for (subcommand, more, way) in ways {
            let outcome = try Tool.run([subcommand, store.path] + more + ["--wait", "0s"])
            #expect(outcome.status == 75 && outcome.errorOutput.contains(way), "\(subcommand): \(outcome.errorOutput)")
        }
        #expect(try service.close())
    }

    @Test("a command waits for a process that has the store open, until it listens") func opening() async throws {
        let store = try ToolStore()
        var options = StoreOptions.small
        options.listens = false
        let controller = try await RegionFailoverController.open(at: store.path, options: options)
        let path = store.path
        let refused = try await Tool.runBeside(["region", "pause", path, "eu", "--wait", "0s"])
        #expect(refused.status == 75 && refused.errorOutput.contains("control.sock"), "\(refused.errorOutput)")
        let (tool, errorOutput) = (Tool.process(["region", "pause", path, "eu", "--wait", "10min"]), Pipe())
        (tool.standardOutput, tool.standardError) = (Pipe(), errorOutput)
        try tool.run()
        let waiting = try await beside { errorOutput.fileHandleForReading.availableData }
        #expect(String(decoding: waiting, as: UTF8.self).contains("waiting for the store"))
        let server = ControlServer.start(in: path, beside: path + "/data.mdb", .silent) { LocalQueues(controller) }
        try await until {
            !tool.isRunning
        } step: {
            try await Task.sleep(for: .milliseconds(5))
        }
        #expect(try await controller.statistics().contains(where: \.isPaused) && tool.terminationStatus == 0)
        await server?.close()
        await controller.close()
    }

    @Test("an append goes on through a restart of the service, and does not keep the service out") func restart() throws
    {
        let store = try ToolStore()
        var service = try Service(opening: store.path)
        let tool = Tool.process([
            "append", store.path, "--region", "eu", "--batch", "1", "--print-acks", "--wait", "10min",
        ])
        let (input, output) = (Pipe(), Pipe())
        (tool.standardInput, tool.standardOutput) = (input, output)
        try tool.run()
        for round in 1...4 {
            try input.fileHandleForWriting.write(contentsOf: Data((#"{"key":"k","value":"v"}"# + "\n").utf8))
            if round > 1 { service = try Service(opening: store.path) }
            #expect(
                String(decoding: output.fileHandleForReading.availableData, as: UTF8.self).contains(
                    #""first":\#(round),"#
                )
            )
            if round == 2 { service.kill() } else { #expect(try service.close()) }
        }
        try input.fileHandleForWriting.close()
        #expect(try tool.terminationStatus == 0 && store.statistics("eu")["entries"] as? Int == 4)
    }

    @Test("the watch has the last error of each region to which the service sends") func watch() async throws {
        let store = try ToolStore()
        let controller = try await RegionFailoverController.open(at: store.path, options: .small)
        let replay = ReplayService(controller, sinks: ["eu": { _ in throw RegionUnavailable("no route\u{1B}[2J") }])
        let running = Task { try await replay.run() }
        try await controller.append(key: "k", value: "v", to: "eu")
        try await until { replay.status(of: "eu")?.lastError != nil }
        var lines: [String] = []
        // On a busy machine the service can answer too late for one reading.
        while !lines.contains(where: { $0.contains("error=") }) {
            try Task.checkCancellation()
            lines = try await Tool.runBeside(["queues", store.path, "--watch", "--limit", "1"]).lines
        }
        #expect(lines.map { $0.contains(" eu ") } == lines.map { $0.contains("no route") && !$0.contains("\u{1B}") })
        replay.shutDown()
        try await running.value
        await controller.close()
    }

    @Test("the client in Python appends, pauses, reads the health, and acknowledges batches", .needsPython)
    func python() throws {
        let store = try ToolStore()
        let service = try Service(opening: store.path)
        let outcome = try Tool.run(
            [Tool.python, "-B", Tool.source("Examples/ControlSocket/demo.py").path, store.path, "eu"],
            program: "/usr/bin/env"
        )
        let wanted = [
            "queued: 2", "queued by a repeated call: 0", "concerns: ['paused: the database is moved']",
            #"delivered: 1 b'user:7' b'bl\xc3\xa5'"#, #"delivered: 2 b'\xff' b'\x00\n\xfe'"#, "refused: unknownRegion",
        ]
        #expect(outcome.lines == wanted, "\(outcome.errorOutput)")
        #expect(try store.statistics("eu")["acknowledged"] as? Int == 2 && service.close())
    }
}
