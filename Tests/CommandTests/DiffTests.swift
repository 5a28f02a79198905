import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The difference of two stores", .throttled) struct DiffTests {
    private func rows(_ a: String, _ b: String, _ more: String...) throws -> [[String: Any]] {
        let outcome = try Tool.run(["diff", a, b, "--format", "jsonl"] + more)
        try #require(outcome.status == (outcome.output.isEmpty ? 0 : 1), "\(outcome.errorOutput)")
        return try outcome.lines.filter { !$0.isEmpty }.compactMap { try object($0) }
    }

    @Test("diff names the ranges that only one store has, with positions if both stores number them equally")
    func ranges() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", "--region", "ap", input: ToolStore.lines(1...500))
        let copy = store.directory.appending("copy")
        try store.run("compact", "--to", copy)
        #expect(try rows(store.path, copy).isEmpty)
        // The copy continues separately: it accepts more writes, and acknowledges some.
        try #require(
            try Tool.run(["append", copy, "--region", "eu"], input: ToolStore.lines(501...520)).status == 0
        )
        try #require(try Tool.run(["ack", copy, "--region", "eu", "--through", "100"]).status == 0)
        let found = try rows(store.path, copy, "--region", "eu").filter { $0["what"] as? String != "state" }
        #expect(found.map { $0["in"] as? String } == ["a", "b"])
        #expect(found.map { $0["what"] as? String } == ["queued", "queued"])
        #expect(found.map { $0["first"] as? Int } == [1, 501])
        #expect(found.map { $0["last"] as? Int } == [100, 520])
        #expect(found.map { $0["firstPosition"] as? Int } == [1, 501])
        #expect(found.map { $0["lastPosition"] as? Int } == [100, 520])
        #expect(found.map { $0["other"] as? String } == ["left", "never"])
        #expect(try rows(store.path, copy, "--region", "ap").isEmpty)
        let table = try Tool.run(["diff", store.path, copy, "--format", "table"])
        #expect(table.status == 1)
        #expect(table.lines[3] == "eu: 100 writes are queued only in a, and left the queue in b.")
        #expect(table.lines.dropFirst(4).contains { $0.contains("region  only in") })
        #expect(table.output.contains("1-100"))
        // Writes that left the copy, and were never in the original.
        try #require(try Tool.run(["ack", copy, "--region", "eu", "--through", "510"]).status == 0)
        let left = try rows(store.path, copy, "--region", "eu").filter { $0["what"] as? String == "left" }
        #expect(left.map { $0["in"] as? String } == ["b"])
        #expect(left.map { $0["first"] as? Int } == [501])
        #expect(left.map { $0["last"] as? Int } == [510])
    }

    @Test("diff reports equal identities with different contents, and omits positions that differ in meaning")
    func content() throws {
        let (first, second) = (try ToolStore(), try ToolStore())
        let other = ToolStore.lines(1...40).replacingOccurrences(of: #""value":"v7""#, with: #""value":"other""#)
        try first.run("append", "--region", "eu", input: ToolStore.lines(1...40) + ToolStore.lines(60...70))
        try second.run("append", "--region", "eu", input: other)
        let found = try rows(first.path, second.path, "--region", "eu")
        // The times at which the writes were queued all differ, which is no difference of content.
        let content = found.filter { $0["what"] as? String == "content" }
        #expect(content.map { $0["first"] as? Int } == [7])
        #expect(content.map { $0["last"] as? Int } == [7])
        let queued = found.filter { $0["what"] as? String == "queued" }
        #expect(queued.map { $0["first"] as? Int } == [60])
        #expect(queued.allSatisfy { $0["firstPosition"] == nil })
        let state = found.filter { $0["what"] as? String == "state" }
        #expect(state.count == 1)
    }

    @Test("the summary adds up scattered differences, also of a store in use") func summary() throws {
        let (first, second) = (try ToolStore(), try ToolStore())
        try first.run("append", "--region", "eu", input: ToolStore.lines(1...900))
        // In another order, so that the writes are found through the index.
        let kept = (1...900).filter { $0 % 3 > 0 }.sorted { $0 % 7 < $1 % 7 }.map { ToolStore.lines($0...$0) }
        try second.run("append", "--region", "eu", input: kept.joined().replacing(#""v500""#, with: #""other""#))
        let service = try Service(opening: second.path)
        let sums = try rows(first.path, second.path, "--region", "eu", "--summary")
        #expect(sums.map { $0["what"] as? String } == ["queued", "content", "state"])
        #expect(sums.map { $0["writes"] as? Int } == [300, 1, nil])
        #expect(try Tool.run(["diff", first.path, second.path, "--format", "table"]).lines.count < 35)
        #expect(try service.close())
    }

    @Test("diff finds a pause even if no write is missing") func state() throws {
        let store = try ToolStore()
        let copy = store.directory.appending("copy")
        try store.run("compact", "--to", copy)
        try store.run("region pause", "eu", "--reason", "a test")
        let found = try rows(store.path, copy, "--region", "eu")
        #expect(found.map { $0["what"] as? String } == ["state"])
        #expect(found.first?["differs"] as? [String] == ["pause"])
    }

    @Test("diff agrees with a model of both stores' identities after random changes") func model() throws {
        var visited: Set<String> = []
        for seed in 0..<8 as Range<UInt64> { visited.formUnion(try modelRun(seed)) }
        // Every kind of difference occurred.
        #expect(
            visited == [
                "queued a left", "queued b left", "queued a never", "queued b never", "left a never", "left b never",
            ]
        )
    }

    /// Changes two stores at random, compares them, and returns the kinds of differences between them.
    private func modelRun(_ seed: UInt64) throws -> Set<String> {
        var random = SplitMix64(seed: seed)
        let first = try ToolStore()
        let second = first.directory.appending("second")
        try first.run("append", "--region", "eu", input: ToolStore.lines(1...200))
        try first.run("compact", "--to", second)
        var queued: [Set<Int>] = [Set(1...200), Set(1...200)]
        var order: [[Int]] = [Array(1...200), Array(1...200)]
        for _ in 0..<8 {
            let side = Int.random(in: 0...1, using: &random)
            let path = side == 0 ? first.path : second
            if Int.random(in: 0..<3, using: &random) > 0 {
                let start = Int.random(in: 1...400, using: &random)
                let range = start...(start + Int.random(in: 0...80, using: &random))
                #expect(try Tool.run(["append", path, "--region", "eu"], input: ToolStore.lines(range)).status == 0)
                for sequence in range where !order[side].contains(sequence) {
                    order[side].append(sequence)
                    queued[side].insert(sequence)
                }
            } else {
                let through = Int.random(in: 0...order[side].count, using: &random)
                #expect(try Tool.run(["ack", path, "--region", "eu", "--through", "\(through)"]).status == 0)
                for sequence in order[side].prefix(through) { queued[side].remove(sequence) }
            }
        }
        var missing: [String: Set<Int>] = [:]
        for row in try rows(first.path, second, "--region", "eu") {
            guard let what = row["what"] as? String, what != "state" else { continue }
            let (side, other) = (row["in"] as? String ?? "", row["other"] as? String ?? "-")
            let (start, end) = (try #require(row["first"] as? Int), try #require(row["last"] as? Int))
            missing["\(what) \(side) \(other)", default: []].formUnion(start...end)
        }
        var expected: [String: Set<Int>] = [:]
        for (side, name) in ["a", "b"].enumerated() {
            let (here, there) = (queued[side], queued[1 - side])
            let (had, known) = (Set(order[side]), Set(order[1 - side]))
            expected["queued \(name) left"] = here.subtracting(there).intersection(known)
            expected["queued \(name) never"] = here.subtracting(known)
            expected["left \(name) never"] = had.subtracting(here).subtracting(known)
        }
        #expect(missing == expected.filter { !$0.value.isEmpty }, "seed \(seed)")
        return Set(missing.keys)
    }
}
