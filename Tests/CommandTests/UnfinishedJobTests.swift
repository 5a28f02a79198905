import ArgumentParser
import Foundation
import HoldfastTesting
import HoldfastToolOptions
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("A subcommand that does not do its whole job", .timeout(minutes: 5), .throttled) struct UnfinishedJobTests {
    @Test("replay --once fails after a signal while entries are left", arguments: [SIGINT, SIGTERM])
    func once(signal: Int32) async throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...10))
        let replay = try RunningTool(["replay", store.path, "--region", "eu", "--once", "--exec", "cat; exit 75"])
        try await poll { !replay.output.isEmpty }
        #expect(try await replay.end(by: signal) == 128 + signal)
        #expect(replay.errors.contains("10 entries are left") && replay.errors.contains("again"), "\(replay.errors)")
    }

    @Test("an interrupted load says what it has left behind") func load() async throws {
        let store = try ToolStore()
        let load = try RunningTool(["load", store.directory.appending("new")])
        try load.write(try store.run("dump").lines[0] + "\n")
        try await load.waitUntilRead()
        #expect(try await load.end(by: SIGTERM) == 143)
        #expect(load.errors.contains("/new' may hold an incomplete copy"), "\(load.errors)")
    }

    @Test("a second value of an option is served or refused") func repeated() throws {
        let store = try ToolStore()
        for subcommand in ["lost", "drain"] {
            let outcome = try store.run(subcommand, "--region", "eu", "--region=ap")
            #expect(
                outcome.status == 64 && outcome.errorOutput.contains("--region is given more than once"),
                "\(outcome.errorOutput)"
            )
        }
        #expect(try store.run("records", "--region", "eu", "--region", "ap").status == 0)
        #expect(try store.run("lost", "--region", "eu", "--region", "eu").status == 0)
    }

    @Test("only the options that take a list can be repeated") func lists() throws {
        var repeatable: Set<String> = []
        func visit(_ type: any ParsableCommand.Type) {
            type.configuration.subcommands.forEach(visit)
            let options = type.helpMessage(columns: 200).matches(of: /\n  (--[a-z-]+) </).map { String($0.output.1) }
            for option in options where (try? type.init().checkRepeatedOptions(in: [option, "a", option, "b"])) != nil {
                repeatable.insert("\(type._commandName) \(option)")
            }
        }
        visit(HoldfastTool.self)
        let regions = ["append", "records", "stats", "queues", "history", "list", "export"].map { "\($0) --region" }
        let positions = ["records", "stats", "drop", "park", "list", "export", "retry"].map { "\($0) --position" }
        #expect(repeatable == Set(regions + positions + ["recover --queue"]))
    }
}
