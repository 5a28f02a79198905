import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The subcommands drop and park", .throttled) struct DropCommandTests {
    private func positions(_ store: ToolStore) throws -> [Int] {
        try store.rows("records", "--region", "eu").compactMap { $0["position"] as? Int }
    }

    @Test("a plan changes nothing, and its command removes exactly the planned entries") func plan() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", "--region", "ap", input: ToolStore.lines(1...99))
        let plan = try #require(
            try store.rows("drop", "--region", "eu", "--key-prefix", "k1", "--reason", "it's wrong").first?["plan"]
                as? [String: Any]
        )
        #expect(try plan["entries"] as? Int == 11 && positions(store).count == 99)
        try store.run("append", "--region", "eu", input: ToolStore.lines(100...101))
        let next = try #require(plan["next"] as? String).replacing("holdfast", with: Tool.path(), maxReplacements: 1)
        #expect(try Tool.run(["-c", next], program: "/bin/sh").status == 0)
        #expect(try positions(store) == Array(2...9) + Array(20...101))
        #expect(try store.statistics("ap")["entries"] as? Int == 99)
        #expect(
            try store.rows("lost").map { "\($0["reason"] ?? "") \($0["first"] ?? "")" } == ["deleted 1", "deleted 10"]
        )
        let event = try #require(try store.rows("history", "--region", "eu").last)
        #expect(
            event["event"] as? String == "dropped" && event["entries"] as? Int == 11
                && event["reason"] as? String == "it's wrong"
        )
    }

    @Test("a selection that is missing, empty or no longer queued changes nothing") func refusals() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...9))
        try store.run("ack", "--region", "eu", "--through", "2")
        let refused: [(Int32, [String])] = [
            (64, []), (64, ["--key-prefix", ""]), (64, ["--all", "--key", "k3"]), (66, ["--key", "k"]),
            (66, ["--position", "2", "--position", "3"]), (1, ["--position", "3", "--if-epoch", "7"]),
        ]
        for (status, words) in refused {
            #expect(try Tool.run(["drop", store.path, "--region", "eu", "--yes"] + words).status == status, "\(words)")
        }
        #expect(try positions(store) == Array(3...9))
    }

    @Test("many scattered entries take several transactions, and every copy of the store has the same gaps")
    func copies() throws {
        let store = try ToolStore()
        let lines = (1...1200).map {
            ToolStore.lines($0...$0).replacing(":\"k", with: $0 % 2 == 0 ? ":\"even" : ":\"k")
        }
        try store.run("append", "--region", "eu", input: lines.joined())
        #expect(
            try store.rows("park", "--region", "eu", "--key-prefix", "even", "--yes").first?["parked"] as? Int == 600
        )
        #expect(try store.rows("history").map { $0["entries"] as? Int } == [600])
        #expect(try store.rows("dlq drop", "--region", "eu", "--from", "1100", "--yes").first?["dropped"] as? Int == 51)
        let copies = ["loaded", "recovered", "compacted"].map(store.directory.appending)
        #expect(try Tool.run(["load", copies[0]], input: try store.run("dump").output).status == 0)
        #expect(try store.run("recover", "--to", copies[1]).status == 0)
        #expect(try store.run("compact", "--to", copies[2]).status == 0)
        for copy in copies { #expect(try Tool.run(["diff", store.path, copy]).status == 0, "\(copy)") }
        let sent = try store.run("drain", "--region", "eu").lines.compactMap { try object($0)?["position"] as? Int }
        #expect(sent == Array(stride(from: 1, to: 1200, by: 2)))
    }

    @Test("after a compaction, no file has bytes of an entry that has left", arguments: [false, true]) func erased(
        trains: Bool
    ) throws {
        let store = try ToolStore()
        var random = SplitMix64(seed: 1)
        // Values that do not compress stay readable in the file, and those that repeat get into a dictionary.
        let secrets = (0..<4).map { _ in
            Data((0..<(trains ? 60 : 150)).map { _ in UInt8.random(in: 0...255, using: &random) })
        }
        let lines = (0..<(trains ? 800 : 4)).map {
            #"{"key":"k\#($0 % 4)","valueBase64":"\#(secrets[$0 % 4].base64EncodedString())"}"# + "\n"
        }
        try store.run("append", "--region", "eu", input: lines.joined())
        if trains { try store.run("compact", "--in-place", "--train-dictionary", "--yes") }
        func present() throws -> [Bool] {
            let files = try FileManager.default.contentsOfDirectory(atPath: store.path).filter { $0 != "reserve" }
                .map { try Data(contentsOf: URL(fileURLWithPath: "\(store.path)/\($0)")) }
            return secrets.map { secret in files.contains { $0.range(of: secret.prefix(30)) != nil } }
        }
        try #require(try present() == [true, true, true, true])
        if trains {
            try store.run("drop", "--region", "eu", "--key", "k0", "--yes")
        } else {
            try store.run("ack", "--region", "eu", "--through", "1")
        }
        #expect(try store.run("compact", "--in-place", "--yes").status == 0)
        #expect(try present() == [false, true, true, true])
    }
}
