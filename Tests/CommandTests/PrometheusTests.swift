import Foundation
import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTextFormats
@testable import HoldfastTool

/// The output of `info --format prometheus`, as the parser of the Python client reads it.
@Suite("The metrics of a store", .throttled) struct PrometheusTests {
    struct Sample: Decodable, Hashable {
        var name: String
        var type: String
        var help: String
        var labels: [String: String]
        var value: Double
    }

    private func parse(_ text: String) throws -> [Sample] {
        let script = Tool.source("Tests/CommandTests/Scripts/read_metrics.py").path
        let read = try Tool.run([Tool.python, script], input: text, program: "/usr/bin/env")
        try #require(read.status == 0, "\(read.errorOutput)")
        return try read.lines.map { try JSONDecoder().decode(Sample.self, from: Data($0.utf8)) }
    }

    /// A store in which the counters are above 0 that a subcommand can raise.
    private func filled() throws -> ToolStore {
        let store = try ToolStore("--limit-entries", "50", "--overflow", "dropOldest")
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...40))
        try store.run("append", "--region", "eu", input: ToolStore.lines(41...60))
        try store.run("append", "--region", "ap", input: ToolStore.lines(1...30))
        try store.run("ack", "--region", "eu", "--through", "35")
        try store.run("drain", "--region", "ap", "--limit", "4")
        return store
    }

    @Test("the Prometheus metrics agree with holdfast queues", .integration(needs: "Python's prometheus_client"))
    func agrees() throws {
        let store = try filled()
        let text = try store.run("info", "--format", "prometheus").output
        let samples = try parse(text)
        let pairs: [(MetricName, String)] = [
            (.acceptedWrites, "accepted"), (.acknowledgedWrites, "acknowledged"), (.drainedWrites, "drained"),
            (.droppedWrites, "dropped"), (.retriedWrites, "retried"),
            (.queueEntries, "entries"), (.queueRawBytes, "rawBytes"), (.queueStoredBytes, "storedBytes"),
            (.queueLimitRatio, "limitUse"), (.deadLetters, "dead"), (.needsResync, "needsResync"),
            (.paused, "paused"),
        ]
        for region in ["us", "eu", "ap"] {
            let queue = try store.statistics(region)
            for (name, field) in pairs {
                let found = samples.filter { $0.name == name.rawValue && $0.labels == ["region": region] }
                #expect(
                    found.map(\.value) == [try #require(queue[field] as? NSNumber).doubleValue],
                    "\(name) of \(region)"
                )
            }
            let lost = samples.filter { $0.name == MetricName.lostWrites.rawValue && $0.labels["region"] == region }
            #expect(lost.map { $0.labels["reason"] } == ["damaged", "missing"], "\(region)")
            let told = try #require(queue["lost"] as? NSNumber).doubleValue
            #expect(lost.reduce(0) { $0 + $1.value } == told, "\(region)")
        }
        #expect(samples.first { $0.name == "holdfast_dropped_writes_total" && $0.value > 0 } != nil)
        #expect(samples.first { $0.name == "holdfast_drained_writes_total" && $0.value > 0 } != nil)
        let info = try #require(samples.first { $0.name == "holdfast_store_info" })
        #expect(info.labels["store"] == store.path)
        #expect(info.value == 1)
        #expect(
            samples.filter { $0.name == "holdfast_acting_primary" && $0.value == 1 }.map(\.labels) == [["region": "us"]]
        )
        let size = try FileManager.default.attributesOfItem(atPath: store.path + "/data.mdb")[.size] as? NSNumber
        #expect(samples.first { $0.name == "holdfast_data_file_bytes" }?.value == size?.doubleValue)
    }

    @Test("the Prometheus metrics of an unchanged store stay the same, and each has one description")
    func deterministic() throws {
        let store = try filled()
        let texts = try (0..<2).map { _ in
            try store.run("info", "--format", "prometheus").lines.filter {
                !$0.hasPrefix("holdfast_queue_oldest_seconds")
            }
        }
        #expect(texts[0] == texts[1])
        let types = texts[0].filter { $0.hasPrefix("# TYPE") }
        #expect(Set(types).count == types.count)
        #expect(texts[0].filter { $0.hasPrefix("# HELP") }.count == types.count)
    }

    @Test(
        "the Prometheus metrics escape special characters in labels",
        .integration(needs: "Python's prometheus_client")
    ) func escapes() throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("a\"b\\c\nd é")
        #expect(try Tool.run(["init", path, "--local", "us", "--regions", "us"]).status == 0)
        let samples = try parse(try Tool.run(["info", path, "--format", "prometheus"]).output)
        #expect(samples.first { $0.name == "holdfast_store_info" }?.labels["store"] == path)
        #expect(Exposition.escaped("a\\b\"c\nd", quotes: false) == #"a\\b"c\nd"#)
    }

    @Test("the Prometheus metrics show whether a process has the store open") func open() throws {
        let store = try ToolStore()
        let holder = try Service(holding: store.path)
        let value = { (text: String) in text.contains("\nholdfast_store_open 1\n") }
        #expect(value(try store.run("info", "--format", "prometheus").output))
        #expect(try holder.close())
        #expect(!value(try store.run("info", "--format", "prometheus").output))
    }

    @Test(
        "info prints every documented metric that a store can know, with the documentation's text",
        .integration(needs: "Python's prometheus_client")
    )
    func complete() throws {
        let samples = try parse(try filled().run("info", "--format", "prometheus").output)
        // Only the process that has the store open knows these.
        let process: Set<String> = [
            "holdfast_accepted_bytes_total", "holdfast_duplicate_writes_total", "holdfast_refused_calls_total",
            "holdfast_commits_total", "holdfast_replay_sent_writes_total",
            "holdfast_replay_redelivered_writes_total", "holdfast_replay_failed_sends_total",
            "holdfast_queue_growth", "holdfast_replay_batch_entries", "holdfast_replay_rate_limit",
            "holdfast_replay_seconds_to_drained", "holdfast_primary_blocked_seconds",
        ]
        var expected: [String: (type: String, help: String)] = [:]
        for line in try Tool.metricRows() {
            let cells = line.split(separator: "|").map { $0.trimmingCharacters(in: .whitespaces) }
            let name = cells[0].trimmingCharacters(in: ["`"])
            guard cells[1] == "gauge" || cells[1] == "counter", !process.contains(name) else { continue }
            expected[name] = (cells[1], cells[3])
        }
        #expect(Set(samples.map(\.name)) == Set(expected.keys))
        for sample in samples {
            let row = try #require(expected[sample.name])
            #expect(sample.type == row.type, "\(sample.name)")
            #expect(sample.help == row.help, "\(sample.name)")
        }
    }
}
