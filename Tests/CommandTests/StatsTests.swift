import Foundation
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("The subcommand stats, and the filters", .throttled) struct StatsTests {
    private static let lines = """
        {"origin":"us","incarnation":1,"sequence":1,"key":"user:7","value":"abcd"}
        {"origin":"us","incarnation":1,"sequence":2,"key":"user:70","value":"\(String(repeating: "v", count: 293))"}
        {"origin":"ap","incarnation":1,"sequence":1,"key":"user:7","kind":"delete"}
        {"origin":"us","incarnation":1,"sequence":3,"key":"job12","value":"ab"}

        """

    @Test("each group has the count and the bytes of its entries") func groups() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: Self.lines)
        let rows = try store.rows("stats", "--limit", "2").filter { $0["group"] as? String != "age" }
        let texts = rows.map { row in
            ["group", "name", "entries", "rawBytes"].map { "\(row[$0] ?? "-")" }.joined(separator: "|")
        }
        #expect(
            texts == [
                "total||4|323", "region|eu|4|323", "prefix|user:|3|316", "prefix|job|1|7", "origin|us|3|317",
                "origin|ap|1|6",
                "kind|put|3|317", "kind|delete|1|6", "size|under 64 B|3|23", "size|256 B to 1 KiB|1|300",
                "key|user:7|2|16",
                "key|user:70|1|300", "largest|user:70|1|300", "largest|user:7|1|10",
            ]
        )
        #expect(try rows[0]["storedBytes"] as? Int == store.statistics("eu")["storedBytes"] as? Int)
    }

    @Test(
        "a filter selects the same writes in every subcommand",
        arguments: Rounds.quarter([
            ("--key user:7", 2), ("--key-prefix user:", 3), ("--origin ap", 1), ("--kind put --from 2", 2),
            ("--position 1 --position 4", 2), ("--since 1d --to 3", 3),
        ])
    )
    func filters(words: String, count: Int) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: Self.lines)
        func run(_ subcommand: String) throws -> Tool.Outcome {
            try Tool.run("\(subcommand) \(store.path) --region eu \(words)".split(separator: " ").map(String.init))
        }
        #expect(try run("records").lines.count == count)
        #expect(try object(run("stats").lines[0])?["entries"] as? Int == count)
        #expect(try (object(run("drop").output)?["plan"] as? [String: Any])?["entries"] as? Int == count)
        try store.run("region replay", "eu", "--exhausted", "park")
        try store.run("park", "--region", "eu", "--all", "--yes")
        #expect(try run("dlq list").lines.count == count)
        #expect(try object(run("dlq retry --force").output)?["retried"] as? Int == count)
    }

    @Test("among more keys than fit, the frequent ones are found, and each count is within its stated error")
    func estimates() {
        var (random, items, exact) = (SplitMix64(seed: 1), FrequentItems(capacity: 64), [[UInt8]: UInt64]())
        for number in 0..<6000 {
            // The key "late" only begins after the table has been full many times.
            let hot = number > 3000 && number % 2 == 0 ? "late" : "early"
            let name = Array((Int.random(in: 0..<4, using: &random) == 0 ? hot : "once \(number)").utf8)
            items.add(name.span, size: 1)
            exact[name, default: 0] += 1
        }
        let top = items.top(1000)
        #expect(top.count <= 64 && top.prefix(2).map { String(decoding: $0.name, as: UTF8.self) } == ["early", "late"])
        #expect(top.allSatisfy { ($0.tally.entries...($0.tally.entries + $0.error)).contains(exact[$0.name] ?? 0) })
        #expect(top[1].error > 0)
    }
}
