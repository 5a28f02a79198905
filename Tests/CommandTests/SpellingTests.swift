import ArgumentParser
import Foundation
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("One spelling for each option", .throttled) struct SpellingTests {
    private static func paths(of command: any ParsableCommand.Type) -> [[String]] {
        [[]] + command.configuration.subcommands.flatMap { sub in paths(of: sub).map { [sub._commandName] + $0 } }
    }

    @Test(
        "each help text fits into 80 columns, and shows no old spelling",
        arguments: Rounds.quarter(paths(of: HoldfastTool.self))
    )
    func help(path: [String]) throws {
        let help = try Tool.run(path + ["--help"])
        #expect(help.status == 0 && help.lines.filter { $0.count > 80 } == [])
        #expect(help.lines.filter { $0.hasPrefix("  <region> ") } == [])
        if help.output.contains("--values <values>"), ["get", "dump", "drain", "replay", "export"].contains(path.last) {
            #expect(!help.output.contains("len-hash"))
        }
    }

    @Test(
        "the old spelling does the same as the new one",
        arguments: Rounds.quarter([
            ("region status S eu", "region status S --region eu"),
            ("region replay S eu", "region replay --region eu S"),
            ("region resume S eu", "region resume S --region eu"),
        ])
    )
    func aliases(old: String, new: String) throws {
        let outputs = try [old, new].map { command in
            let store = try ToolStore()
            try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
            try store.run("region pause", "eu")
            let outcome = try Tool.run(command.split(separator: " ").map { $0 == "S" ? store.path : String($0) })
            #expect(outcome.status == 0, "\(outcome.errorOutput)")
            return outcome.output.replacing(/Ms":[0-9]+|"storedBytes":[0-9]+/, with: "")
        }
        #expect(outputs[0] == outputs[1] && !outputs[0].isEmpty)
    }

    @Test("queues and history select a region, and refuse an unknown one", arguments: ["queues", "history"])
    func region(subcommand: String) throws {
        let store = try ToolStore()
        for region in ["eu", "ap"] { try store.run("region pause", "--region", region) }
        #expect(try store.rows(subcommand, "--region", "ap").map { $0["region"] as? String } == ["ap"])
        #expect(try store.run(subcommand, "--region", "mars").status != 0)
    }
}
