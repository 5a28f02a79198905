import HoldfastTesting
import TestSupport
import Testing

@Suite("Lines without an identity", .throttled) struct UnnumberedLineTests {
    private func lines(_ numbers: ClosedRange<Int>) -> String {
        numbers.map { #"{"key":"k\#($0)","value":"v\#($0)"}"# + "\n" }.joined()
    }

    private func keys(_ store: ToolStore, _ region: String) throws -> [String] {
        try store.run("records", "--region", region, "--format", "jsonl").lines.compactMap {
            try object($0)?["key"] as? String
        }
    }

    @Test("append queues such lines, and queues them again in a second run") func twice() throws {
        let store = try ToolStore()
        for run in 1...2 {
            let outcome = try store.run("append", "--region", "eu", "--region", "ap", input: lines(1...3))
            #expect(outcome.status == 0 && outcome.errorOutput.isEmpty, "\(outcome.errorOutput)")
            for region in ["eu", "ap"] { #expect(try store.statistics(region)["entries"] as? Int == 3 * run) }
        }
        let deleted = try store.run("append", "--region", "eu", input: #"{"key":"k1","kind":"delete"}"#)
        #expect(deleted.status == 0, "\(deleted.errorOutput)")
        #expect(try keys(store, "eu") == ["k1", "k2", "k3", "k1", "k2", "k3", "k1"])
    }

    @Test(
        "a part of an identity is refused, and the reason names what is missing",
        arguments: [
            (#""sequence":1"#, #""origin" is missing"#), (#""origin":"us""#, #""sequence" is missing"#),
            (#""incarnation":1"#, #""origin" is missing"#),
            (#""origin":"us","incarnation":1"#, #""sequence" is missing"#),
        ]
    )
    func half(members: String, reason: String) throws {
        let store = try ToolStore()
        let outcome = try store.run("append", "--region", "eu", input: #"{"key":"k","value":"v",\#(members)}"#)
        #expect(
            outcome.status == 65 && outcome.errorOutput.contains("Line 1: \(reason): give"),
            "\(outcome.errorOutput)"
        )
        #expect(try store.statistics("eu")["entries"] as? Int == 0)
    }

    @Test("lines with and without an identity are not mixed, and --incarnation needs an identity") func mixed() throws {
        let store = try ToolStore()
        let after = try store.run("append", "--region", "eu", input: ToolStore.lines(1...2) + lines(3...3))
        #expect(
            after.status == 65 && after.errorOutput.contains(#"Line 3: "origin" is missing"#),
            "\(after.errorOutput)"
        )
        let before = try store.run("append", "--region", "eu", input: lines(1...2) + ToolStore.lines(3...3))
        #expect(
            before.status == 65 && before.errorOutput.contains("Line 3: it has an identity"),
            "\(before.errorOutput)"
        )
        let option = try store.run("append", "--region", "eu", "--incarnation", "1", input: lines(1...1))
        #expect(option.status == 65 && option.errorOutput.contains(#""origin" is missing"#), "\(option.errorOutput)")
        #expect(try store.statistics("eu")["entries"] as? Int == 0)
    }

    @Test("after a mistake or a refusal, append says from which line to go on") func resumeAdvice() throws {
        let store = try ToolStore()
        let append = ["append", store.path, "--region", "eu", "--batch", "3", "--print-acks"]
        let broken = try Tool.run(append, input: lines(1...7) + "{\n" + lines(9...9))
        #expect(
            broken.status == 65 && broken.errorOutput.contains("from line 7 "),
            "\(broken.errorOutput)"
        )
        #expect(broken.lines.last == #"{"region":"eu","first":4,"through":6,"accepted":3,"duplicates":0,"line":6}"#)
        try store.run("region limits", "eu", "--entries", "9")
        let full = try Tool.run(append, input: lines(7...12))
        #expect(
            full.status == 1 && full.errorOutput.contains("from line 4 "),
            "\(full.errorOutput)"
        )
        try store.run("region limits", "eu", "--entries", "none")
        #expect(try Tool.run(append, input: lines(10...12)).status == 0)
        #expect(try keys(store, "eu") == (1...12).map { "k\($0)" })
    }

    @Test("append says so if it knew every write") func known() throws {
        let store = try ToolStore()
        let first = try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        #expect(first.errorOutput.isEmpty)
        let again = try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        #expect(again.status == 0 && again.errorOutput.contains("Nothing was queued"), "\(again.errorOutput)")
        #expect(try store.run("append", "--region", "eu", input: ToolStore.lines(3...4)).errorOutput.isEmpty)
    }
}
