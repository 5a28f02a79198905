import Foundation
import Holdfast
import HoldfastLMDB
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Missing blocks", .throttled) struct MissingTests {
    @Test(
        "every subcommand that lists entries reports a missing block, and prints the remaining entries",
        arguments: Rounds.quarter([[1], [1, 11], [51], [91], [1, 51, 91]] as [[UInt64]])
    )
    func told(blocks: [UInt64]) throws {
        let store = try ToolStore.ofBlocks()
        try store.remove(blocks, of: "eu")
        let first = blocks == [1, 11] ? "1 to 20" : "\(blocks[0]) to \(blocks[0] + 9)"
        for subcommand in [
            ["dump"], ["dump", "--entries-only"], ["dump", "--consistent"], ["records"], ["records", "--region", "eu"],
            ["records", "--reverse"], ["records", "--from", "\(blocks[0])", "--to", "\(blocks[0] + 4)"],
        ] {
            let outcome = try Tool.run([subcommand[0], store.path] + subcommand.dropFirst())
            #expect(outcome.status == 65, "\(subcommand)")
            let isBackward = subcommand.contains("--reverse") && blocks.count == 3
            let cut =
                subcommand.contains("--to") ? "\(blocks[0]) to \(blocks[0] + 4)" : isBackward ? "91 to 100" : first
            #expect(
                outcome.errorOutput.contains("eu") && outcome.errorOutput.contains(cut),
                "\(subcommand): \(outcome.errorOutput)"
            )
            let entries = outcome.lines.filter { $0.contains(#""sequence""#) }
            let whole = 100 - blocks.count * 10
            switch subcommand {
            case ["records"], ["records", "--reverse"]: #expect(entries.count == 100 + whole)
            case ["records", "--region", "eu"]: #expect(entries.count == whole)
            case _ where subcommand[0] == "dump": #expect(entries.count == 100 + Int(blocks[0]) - 1)
            default: #expect(entries.count == 5 && entries.allSatisfy { $0.contains(#""region":"ap""#) })
            }
        }
        for block in blocks {
            let got = try store.run("get", "--region", "eu", "--position", "\(block + 4)")
            #expect(
                got.status == 65 && got.errorOutput.contains("eu") && got.errorOutput.contains("\(block + 4)"),
                "\(got.errorOutput)"
            )
        }
        #expect(try store.run("get", "--region", "eu", "--position", "35").status == 0)
        #expect(try store.run("get", "--region", "eu", "--position", "101").status == 66)
        // A missing block outside of the requested range is not reported.
        #expect(try store.run("records", "--region", "ap").status == 0)
        #expect(try store.run("records", "--region", "eu", "--from", "61", "--to", "70").status == 0)
        #expect(try store.run("records", "--region", "eu", "--from", "21", "--limit", "5").status == 0)
    }

    @Test("check reports missing identities of accepted writes, even if none of the writes is queued")
    func identities() throws {
        let store = try ToolStore.ofBlocks()
        try store.run("ack", "--region", "eu", "--through", "100")
        #expect(try store.run("check", "--level", "full").output.contains("seen") == false)
        let table = Table.seen(try store.row("eu").number)
        try store.change { transaction in
            let seen = try #require(try transaction.database(table.name, create: false))
            try transaction.removeAll(in: seen)
        }
        let check = try store.run("check", "--level", "full", "--format", "json")
        #expect(check.output.contains("Region 'eu' has accepted 100 writes, but only 0 identities are recorded"))
    }

    @Test(
        "a recovered store records its gap as lost, and can be dumped, loaded and compared",
        arguments: Rounds.quarter(
            [
                [1], [51], [91], [1, 31, 41, 91],
            ] as [[UInt64]]
        )
    )
    func recovered(blocks: [UInt64]) throws {
        let store = try ToolStore.ofBlocks()
        let whole = store.directory.appending("whole")
        try #require(try store.run("compact", "--to", whole).status == 0)
        try store.remove(blocks, of: "eu")
        let new = store.directory.appending("new")
        let made = try store.run("recover", "--to", new)
        try #require(try Tool.run(["check", new, "--level", "full"]).status == 0, "\(made.errorOutput)")
        let dump = try Tool.run(["dump", new])
        #expect(dump.status == 0, "\(dump.errorOutput)")
        let listed = try Tool.run(["records", new, "--region", "eu", "--format", "jsonl"])
        #expect(listed.status == 0 && listed.lines.count == 100 - blocks.count * 10, "\(listed.errorOutput)")
        #expect(try Tool.run(["queues", new]).status == 0)
        let loaded = store.directory.appending("loaded")
        let load = try Tool.run(["load", loaded], input: dump.output)
        #expect(load.status == 0, "\(load.errorOutput)")
        #expect(try Tool.run(["check", loaded, "--level", "full"]).status == 0)
        let same = try Tool.run(["diff", new, loaded])
        #expect(same.status == 0, "\(same.output) \(same.errorOutput)")
        // The complete store has the missing entries, and that is the only difference.
        let differing = try Tool.run(["diff", whole, new, "--region", "eu", "--format", "jsonl"])
        #expect(differing.status == 1 && !differing.isSignalled, "\(differing.errorOutput)")
        let rows = try differing.lines.compactMap { try object($0) }.filter { $0["what"] as? String != "state" }
        #expect(rows.allSatisfy { $0["in"] as? String == "a" && $0["what"] as? String == "queued" }, "\(rows)")
        let missing = rows.flatMap { Array(($0["first"] as? Int ?? 0)...($0["last"] as? Int ?? 0)) }
        #expect(missing == blocks.flatMap { Array(Int($0)...Int($0 + 9)) })
        // The position is recorded as lost: it is not there, and it was not received either.
        let got = try Tool.run(["get", new, "--region", "eu", "--position", "\(blocks[blocks.count - 1] + 1)"])
        #expect(got.status == 66)
        if blocks[0] > 1 { #expect(got.errorOutput.contains("holdfast lost"), "\(got.errorOutput)") }
    }

    @Test("diff keeps writes of other origins at their positions if an origin's sequences continue after a gap")
    func interleaved() throws {
        let line = { (origin: String, sequence: Int) in
            #"{"origin":"\#(origin)","incarnation":0,"sequence":\#(sequence),"key":"k","value":"\#(UUID())"}"# + "\n"
        }
        let store = try ToolStore()
        for part in [
            (1...10).map { line("us", $0) }, (1...10).map { line("ap", $0) }, (11...20).map { line("us", $0) },
        ] {
            try #require(try store.run("append", "--region", "eu", input: part.joined()).status == 0)
        }
        let whole = store.directory.appending("whole")
        try #require(try store.run("compact", "--to", whole).status == 0)
        try store.remove([11], of: "eu")
        let new = store.directory.appending("new")
        try store.run("recover", "--to", new)
        let (empty, other) = (try ToolStore(), try ToolStore())
        try other.run("append", "--region", "eu", input: line("us", 1))
        let outcome = try Tool.run(["diff", new, empty.path, "--region", "eu", "--format", "jsonl"])
        let rows = try outcome.lines.compactMap { try object($0) }.filter { $0["what"] as? String == "queued" }
        #expect(rows.map { $0["first"] as? Int } == [1, 11], "\(outcome.output)\(outcome.errorOutput)")
        #expect(rows.map { $0["firstPosition"] as? Int } == [1, 21])
        // Compared with a store that has no gap and is otherwise equal, no content differs.
        let differing = try Tool.run(["diff", whole, new, "--region", "eu", "--format", "jsonl"])
        #expect(!differing.isSignalled && !differing.output.contains("content"), "\(differing.errorOutput)")
        let another = try Tool.run(["diff", new, other.path, "--region", "eu", "--format", "jsonl"])
        #expect(another.output.contains("content"), "\(another.errorOutput)")
    }
}
