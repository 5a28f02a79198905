import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

@Suite("A read-only directory", .throttled) struct ReadOnlyTests {
    /// A store in which every read subcommand finds something to print.
    private static func filled() throws -> ToolStore {
        let store = try ToolStore("--limit-entries", "50", "--overflow", "dropOldest")
        let changes = [
            try store.run("append", "--region", "eu", input: ToolStore.lines(1...40)),
            try store.run("append", "--region", "eu", input: ToolStore.lines(41...60)),
            try store.run("append", "--region", "ap", input: ToolStore.lines(1...30)),
            try store.run("ack", "--region", "eu", "--through", "35"),
        ]
        for change in changes { try #require(change.status == 0, "\(change.errorOutput)") }
        return store
    }

    /// Runs the tool with ordinary permissions: for root, without the capabilities that bypass them.
    private static func bound(_ words: [String]) throws -> Tool.Outcome {
        guard getuid() == 0 else { return try Tool.run(words) }
        let given = ["--bounding-set", "-all", "--inh-caps", "-all", Tool.path()]
        return try Tool.run(given + words, program: "/usr/bin/setpriv")
    }

    /// The names and contents of all files in a directory.
    private static func contents(_ path: String) throws -> [String: Data] {
        let names = try FileManager.default.contentsOfDirectory(atPath: path)
        return try Dictionary(
            uniqueKeysWithValues: names.map { ($0, try Data(contentsOf: URL(fileURLWithPath: path + "/" + $0))) }
        )
    }

    private static func setWritable(_ isWritable: Bool, _ path: String) throws {
        for name in try FileManager.default.contentsOfDirectory(atPath: path) {
            try #require(unsafe chmod(path + "/" + name, isWritable ? 0o600 : 0o444) == 0)
        }
        try #require(unsafe chmod(path, isWritable ? 0o700 : 0o555) == 0)
    }

    @Test(
        "every read subcommand works on a store in a read-only directory, and changes nothing in it",
        arguments: Rounds.quarter([true, false])
    )
    func readSubcommands(hasLock: Bool) throws {
        let store = try Self.filled()
        let other = store.directory.appending("other")
        try #require(try store.run("compact", "--to", other).status == 0)
        let subcommands = [
            ["info"], ["info", "--format", "table"], ["digest"], ["digest", "--format", "json"],
            ["records", "--format", "jsonl"], ["get", "--region", "eu", "--position", "40"],
            ["lost", "--format", "jsonl"], ["history", "--format", "jsonl"], ["dump"], ["dump", "--consistent"],
            ["dump", "--entries-only"], ["diff", other], ["dlq list"], ["dlq export"],
            ["check", "--level", "quick"], ["check", "--level", "full"], ["check", "--level", "deep"],
        ]
        // The output of these subcommands partly depends on the time.
        let clocked = [
            ["queues", "--format", "jsonl"], ["info", "--format", "prometheus"], ["snapshot"], ["doctor"],
            ["region status", "--format", "json"],
        ]
        func words(_ subcommand: [String]) -> [String] {
            subcommand[0].split(separator: " ").map(String.init) + [store.path] + subcommand.dropFirst()
        }
        let said = try subcommands.map { try Tool.run(words($0)) }
        // A copy can lack these files, and a read through LMDB would create them again.
        for name in ["lock.mdb"] + (hasLock ? [] : ["LOCK"]) {
            try FileManager.default.removeItem(atPath: store.path + "/" + name)
        }
        try Self.setWritable(false, store.path)
        defer { try? Self.setWritable(true, store.path) }
        let before = try Self.contents(store.path)
        for (subcommand, said) in zip(subcommands, said) {
            let outcome = try Self.bound(words(subcommand))
            #expect(outcome.status == 0 && said.status == 0, "\(subcommand): \(outcome.errorOutput)")
            // Without LOCK, `info` cannot tell how the store was closed.
            let shutdown = /"closedCleanly":\w+|last shutdown.*/
            let outputs = [outcome, said].map { hasLock ? $0.output : $0.output.replacing(shutdown, with: "") }
            #expect(outputs[0] == outputs[1], "\(subcommand)")
        }
        for subcommand in clocked {
            let outcome = try Self.bound(words(subcommand))
            #expect(outcome.status == 0 && !outcome.output.isEmpty, "\(subcommand): \(outcome.errorOutput)")
        }
        #expect(try Self.bound(words(["ack", "--region", "eu", "--through", "36"])).status == 77)
        // A subcommand that writes a copy to another directory only reads in this one.
        for (subcommand, name) in [("compact", "compacted"), ("backup", "saved")] {
            let made = try Self.bound(words([subcommand, "--to", store.directory.appending(name)]))
            #expect(made.status == 0, "\(subcommand): \(made.errorOutput)")
        }
        #expect(try Self.contents(store.path) == before)
    }
}
