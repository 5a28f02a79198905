import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The digest of a store", .throttled) struct DigestTests {
    private func digest(_ path: String) throws -> String {
        let outcome = try Tool.run(["digest", path, "--format", "json"])
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        return try #require(try object(outcome.output)?["digest"] as? String)
    }

    @Test("a copy has the same digest as its store, even if its blocks differ") func copies() throws {
        let store = try ToolStore("--limit-entries", "900", "--overflow", "dropOldest")
        for start in [1, 301, 601, 901] {
            try store.run(
                "append",
                "--region",
                "eu",
                "--region",
                "ap",
                "--batch",
                "7",
                input: ToolStore.lines(start...(start + 299))
            )
        }
        try store.run("ack", "--region", "eu", "--through", "523")
        try store.run("ack", "--region", "ap", "--through", "1200")
        try store.run("region fail", "us")
        let before = try digest(store.path)
        #expect(before.count == 32)
        #expect(try digest(store.path) == before)
        let loaded = store.directory.appending("loaded")
        #expect(try Tool.run(["load", loaded], input: try store.run("dump").output).status == 0)
        #expect(try digest(loaded) == before)
        let copied = store.directory.appending("copied")
        #expect(try store.run("compact", "--to", copied).status == 0)
        #expect(try digest(copied) == before)
        try store.run("compact", "--in-place", "--yes")
        #expect(try digest(store.path) == before)
        #expect(try Tool.run(["diff", store.path, loaded]).status == 0)
    }

    @Test(
        "every change of a store's contents changes its digest",
        arguments: Rounds.quarter([
            ["append", "--region", "eu"], ["ack", "--region", "eu", "--through", "3"], ["drain", "--region", "eu"],
            ["region", "pause", "eu"], ["region", "fail", "us"], ["region", "limits", "eu", "--entries", "50"],
        ])
    )
    func changes(subcommand: [String]) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...10))
        let before = try digest(store.path)
        let words = subcommand[0] == "region" ? Array(subcommand.prefix(2)) : Array(subcommand.prefix(1))
        let arguments = words + [store.path] + subcommand.dropFirst(words.count)
        #expect(try Tool.run(arguments, input: ToolStore.lines(11...11)).status == 0)
        #expect(try digest(store.path) != before)
    }

    @Test("a call that changes nothing does not change the digest, though time passes") func changesNothing() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...10))
        try store.run("ack", "--region", "eu", "--through", "4")
        let before = try digest(store.path)
        let copy = store.directory.appending("copy")
        try #require(try store.run("compact", "--to", copy).status == 0)
        #expect(try store.run("append", "--region", "eu", input: ToolStore.lines(1...10)).status == 0)
        #expect(try digest(store.path) == before)
        #expect(try store.run("ack", "--region", "eu", "--through", "3").status == 0)
        #expect(try digest(store.path) == before)
        // The heartbeat of a healthy region stores only its time.
        #expect(try store.run("region heartbeat", "ap").status == 0)
        #expect(try digest(store.path) == before)
        #expect(try Tool.run(["diff", store.path, copy]).status == 0)
        // A failover is a difference of the controller.
        try store.run("region fail", "us")
        #expect(try digest(store.path) != before)
        #expect(try Tool.run(["diff", store.path, copy, "--format", "jsonl"]).output.contains("controller"))
    }

    @Test("each region has a digest of its own, which other regions do not change") func regions() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...10))
        let part = { (region: String) in
            try object(try store.run("digest", "--region", region, "--format", "json").output)?["digest"] as? String
        }
        let before = (try part("eu"), try part("ap"))
        try store.run("append", "--region", "eu", input: ToolStore.lines(11...20))
        #expect(try part("eu") != before.0)
        #expect(try part("ap") == before.1)
        #expect(before.0 != before.1)
        #expect(try store.run("digest", "--region", "mars").status == 64)
    }

    @Test("digest is refused while the store is open") func inUse() throws {
        let store = try ToolStore()
        let holder = try Service(holding: store.path)
        #expect(try store.run("digest", "--wait", "0s").status == 75)
        #expect(try holder.close())
        #expect(try store.run("digest").status == 0)
    }

    @Test("a damaged store gets no digest") func damaged() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...100))
        let file = URL(fileURLWithPath: store.path + "/data.mdb")
        var bytes = try Data(contentsOf: file)
        let header = try #require(bytes.range(of: Data([1, 1, 0, 100])))
        bytes[header.lowerBound + 90] ^= 1
        try bytes.write(to: file)
        let outcome = try store.run("digest")
        #expect(outcome.status == 65)
        #expect(outcome.output.isEmpty)
    }
}
