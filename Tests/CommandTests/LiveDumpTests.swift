import Foundation
import Holdfast
import HoldfastLMDB
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

/// A dump that blocks after its first lines, because the test stops reading its output.
private struct StandingDump {
    let store: ToolStore
    private let process: Program
    private let pipe = Pipe()
    private let errorOutput: String
    private let begun: Data

    init(_ store: ToolStore, temporaryDirectory: String? = nil) throws {
        self.store = store
        errorOutput = store.directory.appending("dump-talk")
        try Data().write(to: URL(fileURLWithPath: errorOutput))
        let environment = ["TMPDIR": temporaryDirectory ?? store.directory.path]
        process = Tool.process(["dump", store.path], environment: environment)
        process.standardOutput = pipe
        process.standardError = try FileHandle(forUpdating: URL(fileURLWithPath: errorOutput))
        try process.run()
        begun = pipe.fileHandleForReading.readData(ofLength: 1)
    }

    /// Reads the rest of the output.
    func end() throws -> (status: Int32, output: String, errorOutput: String) {
        var output = begun
        while case let piece = pipe.fileHandleForReading.availableData, !piece.isEmpty { output += piece }
        let status = process.terminationStatus
        let said = try String(contentsOfFile: errorOutput, encoding: .utf8)
        return (status, String(decoding: output, as: UTF8.self), said)
    }
}

@Suite("A dump of a store in use", .throttled) struct LiveDumpTests {
    /// Lines whose values cannot be compressed.
    ///
    /// So a dump blocks before it has read all of them.
    static func lines(_ sequences: ClosedRange<Int>, bytes: Int) -> String {
        var random = SplitMix64(seed: 7)
        return sequences.map { sequence in
            let value = Data((0..<bytes).map { _ in UInt8.random(in: 0...255, using: &random) }).base64EncodedString()
            return #"{"origin":"us","incarnation":0,"sequence":\#(sequence),"key":"k","value":"\#(value)"}"# + "\n"
        }.joined()
    }

    /// A store whose dump reads `ap` first, and blocks there before it has read the ten entries of `eu`.
    private func heldUp(_ options: String...) throws -> ToolStore {
        let store = try ToolStore()
        try store.run("append", "--region", "ap", input: Self.lines(1...40, bytes: 12_000))
        for option in options {
            let words = option.split(separator: " ").map(String.init)
            let outcome = try Tool.run(["region", words[0], store.path, "eu"] + words.dropFirst())
            try #require(outcome.status == 0, "\(outcome.errorOutput)")
        }
        try store.run("append", "--region", "eu", "--batch", "1", input: ToolStore.lines(1...10))
        return store
    }

    private func isRefused(_ dump: StandingDump, _ what: String) throws -> Bool {
        let (status, output, errorOutput) = try dump.end()
        #expect(status == 75 && !output.contains("trailer"), "\(errorOutput)")
        #expect(errorOutput.contains("eu") && errorOutput.contains(what), "\(errorOutput)")
        #expect(errorOutput.contains("--consistent") && errorOutput.contains("holdfast backup"), "\(errorOutput)")
        let loaded = dump.store.directory.appending("loaded")
        return try Tool.run(["load", loaded], input: output).status == 65
    }

    @Test("a dump fails if entries were parked before it read them") func parked() throws {
        let store = try heldUp("replay --attempts-max 1 --exhausted park --batch-entries 1 --backoff-base 1ms")
        let dump = try StandingDump(store)
        let replayed = try store.run("replay", "--region", "eu", "--exec", "[ $HOLDFAST_FIRST -gt 3 ] && cat", "--once")
        #expect(try store.statistics("eu")["dead"] as? Int == 3, "\(replayed.errorOutput)")
        #expect(try isRefused(dump, "dead letters"))
    }

    @Test("a dump fails if a limit dropped entries before it read them") func dropped() throws {
        let store = try heldUp("limits --entries 10 --overflow dropOldest --yes")
        let dump = try StandingDump(store)
        let appended = try store.run("append", "--region", "eu", input: ToolStore.lines(11...14))
        #expect(try store.statistics("eu")["dropped"] as? Int == 4, "\(appended.errorOutput)")
        #expect(try isRefused(dump, "dropped"))
    }

    @Test("a dump fails if entries were drained before it read them") func drained() throws {
        let store = try heldUp()
        let dump = try StandingDump(store)
        try store.run("drain", "--region", "eu", "--limit", "4")
        #expect(try isRefused(dump, "drained"))
    }

    @Test("a dump fails if a region was removed before it read the region's entries") func removed() async throws {
        let store = try heldUp()
        let dump = try StandingDump(store)
        let controller = try await RegionFailoverController.open(at: store.path, options: .testing())
        try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "ap"]), force: true)
        await controller.close()
        #expect(try isRefused(dump, "removed"))
    }

    @Test("a dump has the state of its start if only entries left that it had read before") func readBefore() throws {
        let store = try heldUp()
        let dump = try StandingDump(store)
        // The dump blocks in `ap`, so only `eu` is unread.
        try store.run("drain", "--region", "ap", "--limit", "1")
        try store.run("append", "--region", "us", input: ToolStore.lines(1...5))
        let (status, output, errorOutput) = try dump.end()
        try #require(status == 0, "\(errorOutput)")
        let loaded = try loaded(store, output)
        #expect(loaded["ap"]?["entries"] == 40 && loaded["ap"]?["drained"] == 0 && loaded["us"]?["accepted"] == 0)
    }

    @Test("a dump has the dead letters of its start, with or without a temporary directory")
    func manyDeadLetters() async throws {
        let store = try ToolStore()
        let controller = try await RegionFailoverController.open(at: store.path, options: .testing())
        // The dead letters are more than a dump reads with its header, and one entry stays between the last of them.
        try await controller.append((1...12).map { Noise.write($0, 1 << 20) }, to: "eu")
        await controller.close()
        try store.run("park", "--region", "eu", "--to", "10", "--yes")
        try store.run("park", "--region", "eu", "--position", "12", "--yes")
        let reader = try StoreReader.open(store.path)
        let header = try reader.dumpHeader()
        #expect(try store.run("park", "--region", "eu", "--position", "11", "--yes").status == 0)
        var letters = 0
        try reader.forEachRow(of: header) { table, _, _ in if case .dead = table { letters += 1 } }
        #expect(letters == 11)

        let missing = store.directory.appending("missing")
        let dumps = [try StandingDump(store, temporaryDirectory: missing), try StandingDump(store)]
        #expect(try Tool.run(["dlq", "retry", store.path, "--region", "eu", "--position", "12"]).status == 0)
        let error = #expect(throws: HoldfastError.self) { try reader.forEachRow(of: header) { _, _, _ in } }
        #expect(error?.code == .inUse)
        for dump in dumps {
            let finished = try dump.end()
            try #require(finished.status == 0, "\(finished.errorOutput)")
            #expect(try loaded(store, finished.output)["eu"]?["dead"] == 12)
            try FileManager.default.removeItem(atPath: store.directory.appending("loaded"))
        }
    }

    private func loaded(_ store: ToolStore, _ dump: String) throws -> [String: [String: Int]] {
        let path = store.directory.appending("loaded")
        let load = try Tool.run(["load", path], input: dump)
        try #require(load.status == 0, "\(load.errorOutput)")
        #expect(try Tool.run(["check", path, "--level", "full"]).status == 0)
        var numbers: [String: [String: Int]] = [:]
        for line in try Tool.run(["queues", path, "--format", "jsonl"]).lines {
            let row = try object(line) ?? [:]
            numbers[row["region"] as? String ?? ""] = row.compactMapValues { $0 as? Int }
        }
        let entries = numbers.values.reduce(0) { $0 + ($1["entries"] ?? 0) }
        #expect(try object(load.output)?["entries"] as? Int == entries)
        return numbers
    }

    @Test(
        "a loaded dump counts entries as acknowledged that were acknowledged during the dump, even printed ones",
        arguments: Rounds.sample(
            [(through: 10, lost: false), (200, false), (300, false), (200, true), (151, true)],
            step: 2
        )
    )
    func acknowledged(through: Int, isGapKnown: Bool) throws {
        let source = try ToolStore()
        try source.run("append", "--region", "eu", "--batch", "10", input: Self.lines(1...300, bytes: 9_000))
        var store = source
        if isGapKnown {
            try source.remove((151...160 as ClosedRange<UInt64>).filter { try source.hasBlock($0) }, of: "eu")
            store = try ToolStore()
            try FileManager.default.removeItem(atPath: store.path)
            try source.run("recover", "--to", store.path)
            #expect(try store.statistics("eu")["lost"] as? Int ?? 0 > 0)
        }
        let before = try store.statistics("eu")
        let dump = try StandingDump(store)
        #expect(try store.run("ack", "--region", "eu", "--through", "\(through)").status == 0)
        let (status, output, errorOutput) = try dump.end()
        try #require(status == 0, "\(errorOutput)")
        let row = try #require(try loaded(store, output)["eu"])
        let sum = ["entries", "acknowledged", "lost"].reduce(0) { $0 + (row[$1] ?? 0) }
        #expect(sum == 300 && row["accepted"] == 300)
        #expect(row["lost"] == before["lost"] as? Int)
        let now = try store.statistics("eu")
        if through > 10 {
            for name in ["entries", "acknowledged", "headPosition", "rawBytes"] {
                #expect(row[name] == now[name] as? Int, "\(name)")
            }
        } else {
            #expect(row["entries"] == 300)
        }
    }
}

extension ToolStore {
    fileprivate func hasBlock(_ position: UInt64) throws -> Bool {
        let table = Table.queue(try row("eu").number)
        var found = false
        try change { transaction in
            guard let queue = try transaction.database(table.name, create: false) else { return }
            found = try transaction.value(of: Key.number(position), in: queue) != nil
        }
        return found
    }
}
