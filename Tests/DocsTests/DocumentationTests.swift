import Foundation
import HoldfastPlatform
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("The examples of the documentation", .throttled) struct DocumentationTests {
    @Test(
        "each example in the documentation is the one that is compiled here",
        arguments: examples + threeRegionsExamples
    )
    func text(example: Example) throws {
        try example.checkText()
    }

    @Test("each example runs, and prints what its comments say", arguments: examples) func run(example: Example)
        async throws
    {
        try await example.checkOutput()
    }

    @Test("the README shows what the tool prints for the store of its first example") func inspection() async throws {
        let directory = try TemporaryDirectory()
        try await Printed.$current.withValue(Printed()) { try await readme1(directory.path) }
        let store = directory.appending("store")
        let readme = try String(contentsOf: Tool.source("README.md"), encoding: .utf8)
        let start = try #require(readme.range(of: "```console\n"))
        let session = String(readme[start.upperBound...].prefix { $0 != "`" })
        var subcommands: [String] = []
        for step in session.components(separatedBy: "$ holdfast ").dropFirst() {
            let lines = step.components(separatedBy: "\n")
            var arguments = lines[0].components(separatedBy: " ").map { $0 == "./store" ? store : $0 }
            subcommands.append(arguments[0])
            // The README shows a terminal, where tables are the default.
            if arguments[0] != "dump" { arguments += ["--format", "table"] }
            let outcome = try await Tool.runBeside(arguments)
            let printed = Self.masked(outcome.output.replacing(store, with: "./store"))
            let shown = Self.masked(lines.dropFirst().joined(separator: "\n"))
            #expect(outcome.status == 0, "\(outcome.errorOutput)")
            #expect(printed == shown, "\(outcome.output)")
        }
        #expect(subcommands == ["dump", "check", "compact"])
    }

    /// Masks the store's ID, times, assigned sequence numbers and sizes, which vary, and removes the whitespace.
    private static func masked(_ output: String) -> String {
        output.replacing(/[0-9a-f\-]{36}|\d{13,}|[\d.]+ \w*B/, with: "_").filter { !$0.isWhitespace }
    }

    @Test("the table of metrics lists every metric, and no others") func metrics() throws {
        let named = MetricName.allCases.map(\.rawValue) + ToolMetricName.allCases.map(\.rawValue)
        #expect(Set(named).count == named.count)
        #expect(try Set(named) == Set(Self.table().keys))
        // Nothing is reported beside what is listed.
        let files = [
            "Sources/Storage/ReplayStore/Telemetry/StoreMetrics.swift", "Tools/holdfast/Inspect/Prometheus.swift",
        ]
        let source = try files.map { try String(contentsOf: Tool.source($0), encoding: .utf8) }.joined()
        #expect(Self.names(source) == Set(named))
    }

    /// The metrics of the article, with their type.
    private static func table() throws -> [String: String] {
        var types: [String: String] = [:]
        for row in try Tool.metricRows() {
            let cells = row.split(separator: "|").map { $0.trimmingCharacters(in: .whitespaces) }
            types[cells[0].trimmingCharacters(in: ["`"])] = cells[1]
        }
        return types
    }

    private static func names(_ text: String) -> Set<String> {
        Set(text.matches(of: /holdfast_[a-z_]+/).map { String($0.output) })
    }

    @Test("the dashboard is valid JSON, and uses only metrics of the table") func dashboard() throws {
        let url = Tool.source("Packaging/grafana-dashboard.json")
        let parsed = try JSONSerialization.jsonObject(with: try Data(contentsOf: url)) as? [String: Any]
        let panels = try #require(parsed?["panels"] as? [[String: Any]])
        let table = try Self.table()
        var shown: Set<String> = []
        for panel in panels {
            let title = try #require(panel["title"] as? String)
            let targets = try #require(panel["targets"] as? [[String: Any]])
            let expressions = try targets.map { try #require($0["expr"] as? String) }
            #expect(!expressions.isEmpty, "\(title)")
            for name in Self.names(expressions.joined(separator: " ")) {
                // A histogram's parts have names of their own.
                let plain = ["_bucket", "_sum", "_count"].first { name.hasSuffix($0) }.map {
                    String(name.dropLast($0.count))
                }
                if let plain {
                    #expect(["timer", "recorder"].contains(table[plain]), "\(title): \(name)")
                } else {
                    #expect(["counter", "gauge"].contains(table[name]), "\(title): \(name)")
                    if table[name] == "counter" {
                        #expect(expressions.contains { $0.contains("rate(\(name)") }, "\(title): \(name)")
                    }
                }
                shown.insert(plain ?? name)
            }
        }
        let wanted: Set<String> = [
            "holdfast_queue_entries", "holdfast_queue_oldest_seconds", "holdfast_accepted_writes_total",
            "holdfast_acknowledged_writes_total", "holdfast_replay_failed_sends_total",
            "holdfast_replay_redelivered_writes_total", "holdfast_dead_letters", "holdfast_needs_resync",
            "holdfast_queue_limit_ratio", "holdfast_transaction_seconds", "holdfast_sync_seconds",
            "holdfast_queue_compression_ratio",
        ]
        #expect(wanted.isSubset(of: shown))
        // Panels do not lie over each other.
        let cells = panels.flatMap { panel -> [String] in
            guard let place = panel["gridPos"] as? [String: Int], let x = place["x"], let y = place["y"],
                let width = place["w"], let height = place["h"]
            else { return [] }
            return (x..<(x + width)).flatMap { column in (y..<(y + height)).map { "\(column),\($0)" } }
        }
        #expect(Set(cells).count == cells.count && !cells.isEmpty)
    }
}
