import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Tables as CSV", .throttled) struct CSVTests {
    @Test("a key or value stays one cell, and a spreadsheet takes it for text") func text() throws {
        let store = try ToolStore()
        var cells = [
            ("=1+1", "'=1+1"), ("@SUM(A1)", "'@SUM(A1)"), (" -2", "' -2"), ("007", "'007"),
            ("2026-12-01", "'2026-12-01"),
            ("TRUE", "'TRUE"), ("'x", "''x"), ("-", "'-"), ("\t=1", "\"'\t=1\""), ("a,\"b\"\nc", "\"a,\"\"b\"\"\nc\""),
            ("größe:7", "größe:7"), ("eu-2", "eu-2"), ("market-1", "market-1"), ("may", "may"), ("a ", "\"a \""),
        ]
        let converted = [
            "dec-2026", "Jan 5", "oct/4", "SEPT2", "3. März", "5pm", "€5", "1月2日", "１２", "#N/A", "2026-12-01T04:32:02Z",
        ]
        cells += converted.map { ($0, "'" + $0) }
        let lines = try cells.map {
            String(decoding: try JSONEncoder().encode(["key": $0.0, "value": $0.0]), as: UTF8.self)
        }
        try store.run("append", "--region", "eu", input: lines.joined(separator: "\n"))
        let output = try store.run("records", "--values", "utf8", "--format", "csv").output
        #expect(output.hasPrefix("region,position,origin,incarnation,sequence,kind,enqueued,key,value\neu,1,"))
        for (_, cell) in cells { #expect(output.contains("Z,\(cell),\(cell)\n"), "\(cell)") }
    }

    @Test("records and get print the same cells", arguments: ["utf8", "hex", "base64"])
    func sameCells(values: String) throws {
        let store = try ToolStore()
        let lines = [
            #"{"key":"true","value":"a;b"}"#, #"{"keyHex":"ff00","kind":"delete"}"#, #"{"key":"é ","value":"1"}"#,
        ]
        try store.run("append", "--region", "eu", input: lines.joined(separator: "\n"))
        let options = ["--region", "eu", "--values", values, "--format", "csv"]
        let listed = try Tool.run(["records", store.path] + options).lines
        for position in 1...3 {
            let single = try Tool.run(["get", store.path, "--position", "\(position)"] + options).lines
            #expect(single == [listed[0], listed[position]])
        }
    }

    @Test("an integer is text if a spreadsheet would round it") func longNumbers() throws {
        let store = try ToolStore()
        let line = #"{"origin":"us","incarnation":9007199254740993,"sequence":999999999999999,"key":"k","value":"v"}"#
        try store.run("append", "--region", "eu", input: line)
        #expect(try store.run("records", "--format", "csv").output.contains(",'9007199254740993,999999999999999,put,2"))
    }

    @Test(
        "every table has a header, and as many cells in each row",
        arguments: Rounds.quarter([
            "queues", "stats", "lost", "history", "dlq list", "info", "doctor", "region status", "region plan",
            "region limits",
        ])
    )
    func tables(subcommand: String) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...900))
        try store.run("park", "--region", "eu", "--position", "3", "--yes")
        let lines = try store.run(subcommand, "--format", "csv").lines.map { $0.replacing(/"[^"]*"/, with: "") }
        #expect(lines.count > 1 && Set(lines.map { $0.count { $0 == "," } }).count == 1, "\(lines)")
        #expect(lines[0].contains(",") && !lines[0].hasPrefix("{"))
        // Sizes are numbers of bytes, so that a spreadsheet can add them up.
        if subcommand != "doctor" { #expect(!lines.joined().contains(/[0-9] KiB,/), "\(lines)") }
    }

    @Test("info keeps the positions of its released columns") func infoColumns() throws {
        let header = try #require(try ToolStore().run("info", "--format", "csv").lines.first)
        #expect(header.hasSuffix(",last shutdown"), "\(header)")
    }
}
