import Foundation
import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTextFormats
@testable import HoldfastTool

@Suite("Watching the queues", .throttled) struct WatchTests {
    @Test("without a terminal, queues --watch prints one line for each region at each read") func lines() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...300))
        let outcome = try store.run("queues", "--watch", "--limit", "3", "--interval", "100ms")
        #expect(outcome.status == 0)
        #expect(outcome.lines.count == 9)
        let eu = outcome.lines.filter { $0.contains(" eu entries=300 ") }
        #expect(eu.count == 3)
        #expect(eu[0].contains(" in/s=- out/s=- ") && eu[0].hasSuffix(" left=- flags=-"))
        #expect(eu[1].contains(" in/s=0.0 out/s=0.0 ") && eu[1].hasSuffix(" left=steady flags=-"))
        #expect(!outcome.output.contains("\u{1B}"))
    }

    @Test("queues --watch prints the rates of a store in use, as JSON lines") func rates() throws {
        let store = try ToolStore()
        let writer = Tool.process(["append", store.path, "--region", "eu", "--print-acks", "--batch", "50"])
        let (input, acks) = (Pipe(), Pipe())
        writer.standardInput = input
        writer.standardOutput = acks
        try writer.run()
        func write(_ range: ClosedRange<Int>) throws {
            try input.fileHandleForWriting.write(contentsOf: Data(ToolStore.lines(range).utf8))
            _ = acks.fileHandleForReading.availableData
        }
        try write(1...50)
        let watcher = Tool.process(
            ["queues", store.path, "--watch", "--interval", "100ms", "--format", "jsonl", "--limit", "10000"]
        )
        let output = Pipe()
        watcher.standardOutput = output
        try watcher.run()
        var text = ""
        func rows() throws -> [[String: Any]] {
            text += String(decoding: output.fileHandleForReading.availableData, as: UTF8.self)
            return try text.split(separator: "\n").dropLast().compactMap { try object(String($0)) }
                .filter { $0["region"] as? String == "eu" }
        }
        // The first lines must arrive before the second read: the tool does not buffer them.
        while try rows().isEmpty {}
        try write(51...100)
        var seen: [[String: Any]] = []
        // Wait for two reads after the last write, between which nothing was appended.
        repeat { seen = try rows() } while seen.filter { $0["entries"] as? Int == 100 }.count < 2
        // The tool ends when its output is closed.
        try output.fileHandleForReading.close()
        watcher.waitUntilExit()
        #expect(watcher.terminationReason == .exit && watcher.terminationStatus == 0)
        try input.fileHandleForWriting.close()
        writer.waitUntilExit()
        #expect(seen[0]["inPerSecond"] is NSNull)
        #expect(seen.contains { ($0["inPerSecond"] as? Double ?? 0) > 0 })
        // The rate is above 0 exactly if writes were accepted between two reads.
        for (before, after) in zip(seen, seen.dropFirst()) {
            let (a, b) = (before["accepted"] as? Int ?? 0, after["accepted"] as? Int ?? 0)
            #expect((a < b) == ((after["inPerSecond"] as? Double ?? 0) > 0))
        }
    }

    @Test("queues --watch waits for a missing store, and reports another store in its place") func replaced() throws {
        let store = try ToolStore()
        let other = try ToolStore()
        let away = store.directory.appending("away")
        let watcher = Tool.process(["queues", store.path, "--watch", "--interval", "100ms", "--format", "jsonl"])
        let (output, errorOutput) = (Pipe(), Pipe())
        watcher.standardOutput = output
        watcher.standardError = errorOutput
        try watcher.run()
        _ = output.fileHandleForReading.availableData
        try FileManager.default.moveItem(atPath: store.path, toPath: away)
        var said = String(decoding: errorOutput.fileHandleForReading.availableData, as: UTF8.self)
        #expect(said.contains("Not up to date: There is no store here"))
        try FileManager.default.moveItem(atPath: other.path, toPath: store.path)
        while !said.contains("this path holds a different store") {
            said += String(decoding: errorOutput.fileHandleForReading.availableData, as: UTF8.self)
        }
        try output.fileHandleForReading.close()
        watcher.waitUntilExit()
        #expect(watcher.terminationStatus == 0)
    }

    @Test(
        "queues refuses invalid options for watching",
        arguments: [
            ["--watch", "--interval", "1ms"], ["--watch", "--interval", "soon"], ["--watch", "--limit", "0"],
            ["--watch", "--format", "json"], ["--limit", "1"],
        ]
    )
    func refusals(options: [String]) throws {
        let store = try ToolStore()
        #expect(try Tool.run(["queues", store.path] + options).status == 64)
        let missing = store.directory.appending("nope")
        #expect(try Tool.run(["queues", missing, "--watch", "--limit", "1"]).status == 66)
    }

    struct Ending: Decodable {
        var first: String
        var rest: String
        var signal: Int
        var status: Int
        var echo: Bool
        var stopped: Bool
        var restored: Bool
    }

    private func watch(_ action: String, _ store: ToolStore, _ more: [String] = [], term: String = "xterm") throws
        -> Ending
    {
        let script = Tool.source("Tests/CommandTests/Scripts/watch_terminal.py").path
        let outcome = try Tool.run(
            [Tool.python, script, action, Tool.path(), "queues", store.path, "--watch"] + more,
            program: "/usr/bin/env",
            environment: ["TERM": term, "LC_ALL": "C.UTF-8", "NO_COLOR": action == "resize" ? "1" : ""]
        )
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        return try JSONDecoder().decode(Ending.self, from: Data(outcome.output.utf8))
    }

    @Test(
        "queues --watch restores the terminal, however it ends",
        .needsPython,
        arguments: Rounds.quarter([
            ("q", 0), ("interrupt", 2), ("terminate", 15), ("stop", 0), ("resize", 0), ("none", 0),
        ])
    )
    func terminal(action: String, signal: Int) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...30))
        try store.run("region pause", "eu")
        let ending = try watch(action, store, action == "none" ? ["--limit", "1"] : [])
        #expect(ending.signal == signal && ending.status == 0)
        #expect(ending.restored)
        #expect(ending.stopped == (action == "stop"))
        let all = ending.first + ending.rest
        #expect(all.contains("\u{1B}[H"))
        let entered = all.components(separatedBy: "\u{1B}[?1049h").count
        #expect(entered == (action == "resize" ? 1 : 2))
        let left = all.components(separatedBy: "\u{1B}[?25h\u{1B}[?1049l")
        #expect(left.count == 2)
        // The last view is printed again on the normal screen, where it stays visible.
        #expect(try #require(left.last).contains(" entries "))
        #expect(all.contains("paused"))
        if action != "none" { #expect(!ending.echo) }
        if action == "resize" { #expect(!all.contains("\u{1B}[1m")) }
    }

    @Test("queues --watch sends no escape codes to a terminal that does not support them", .needsPython) func dumb()
        throws
    {
        let ending = try watch("none", try ToolStore(), ["--limit", "2", "--interval", "100ms"], term: "dumb")
        #expect(!(ending.first + ending.rest).contains("\u{1B}"))
        #expect((ending.first + ending.rest).contains(" eu entries=0 "))
    }

    @Test("if not all regions fit on the screen, those with problems come first, and at least one is shown")
    func first() {
        let queues = (1...9).map { number in
            var row = RegionRow(number: UInt32(number))
            row.needsResync = number == 8
            return QueueStatistics(RegionID(stringLiteral: "r\(number)"), row)
        }
        let look = QueuesSnapshot(
            store: StoreID(high: 1, low: 2),
            epoch: 1,
            time: Timestamp(milliseconds: 0),
            nanoseconds: 0,
            queues: queues,
            states: ["r5": .suspect]
        )
        #expect(look.first(9).map(\.region) == queues.map(\.region))
        #expect(look.first(3).map(\.region) == ["r5", "r8", "r1"])
        #expect(look.first(-2).map(\.region) == ["r5"])
    }

    @Test("the table of queues fits into 80 columns, and --wide shows every column") func table() throws {
        let store = try ToolStore("--limit-entries", "1000000")
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3000))
        try store.run("region pause", "eu")
        let table = try store.run("queues", "--format", "table")
        #expect(table.lines.allSatisfy { $0.utf8.count <= 80 })
        #expect(table.lines[0].contains("use") && table.lines[2].contains("<1%") && table.lines[2].hasSuffix("paused"))
        let wide = try store.run("queues", "--format", "table", "--wide").lines[0]
        for title in [
            "raw", "head", "next", "acknowledged", "drained", "dropped", "dead", "retried", "lost", "attempts",
        ] {
            #expect(wide.contains(title))
        }
    }

    @Test("queues prints every field in JSON") func fields() throws {
        let store = try ToolStore("--limit-entries", "1000", "--overflow", "dropOldest")
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...250))
        let queue = try store.statistics("eu")
        #expect(queue["limitUse"] as? Double == 0.25)
        #expect(queue["retried"] as? Int == 0)
        #expect(queue["attempts"] as? Int == 0)
        #expect(try ToolStore().statistics("eu")["limitUse"] is NSNull)
    }
}
