import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Every subcommand on every state of a store", .throttled) struct StateTests {
    /// A command in the tool's description of itself.
    private struct Command: Decodable {
        let commandName: String
        let subcommands: [Command]?

        var paths: [String] {
            guard let subcommands, !subcommands.isEmpty else { return [commandName] }
            return subcommands.flatMap(\.paths).map { "\(commandName) \($0)" }
        }
    }
    private struct Description: Decodable { let command: Command }

    @Test("the table has every subcommand of the tool") func complete() throws {
        let description = try Tool.run(["--experimental-dump-help"]).output
        let subcommands = try JSONDecoder().decode(Description.self, from: Data(description.utf8)).command.paths
        let used = SubcommandUse.all.flatMap { $0.command.components(separatedBy: " | ") }.map { "holdfast \($0) " }
        for subcommand in subcommands where subcommand != "holdfast help" {
            #expect(
                used.contains { $0.hasPrefix("\(subcommand) ") },
                "the table of SubcommandUse lacks '\(subcommand)'"
            )
        }
    }

    @Test("each subcommand does what it must to a store on a full disk", .needsMount(.tmpfs))
    func fullDisk() throws { try subcommands(state: .onFullDisk) }

    @Test("each subcommand does what it must to a store, whatever its state", arguments: StoreSetup.withoutMount)
    func subcommands(state: StoreSetup) throws {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        var facts = state.content.facts
        if case .files(let make) = state.making {
            try make(directory.appending("store"))
            let found = try StoreFacts(directory.appending("store"))
            #expect(found.differences(from: facts) == [])
            facts = found
        }
        if let name = state.equalFixture {
            try Fixture(name: name).copy(to: directory.appending("equal"))
        } else {
            try state.content.make(directory.appending("equal"), like: directory.appending("store"))
        }
        // The states take turns, so that even the smallest sample uses every subcommand.
        let turn = try #require(StoreSetup.all.firstIndex { $0.testDescription == state.testDescription })
        for (number, use) in Rounds.sample(SubcommandUse.all, step: 4, offset: turn).enumerated() {
            let place = directory.appending("\(number)")
            let cell = SubcommandCell(state: state, use: use, states: directory.path, facts: facts, directory: place)
            do { try cell.check() } catch { Issue.record("\(cell.comment): \(error)") }
        }
    }
}
