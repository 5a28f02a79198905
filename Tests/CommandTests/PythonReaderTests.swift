import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

/// `read_store.py` was written only from the article "On-disk format", with the packages lmdb, zstandard and xxhash.
@Suite(
    "A reader of the store in Python",
    .throttled,
    .integration(needs: "Python's lmdb, xxhash and zstandard, and unicode-data")
) struct PythonReaderTests {
    private func compare(_ store: ToolStore) throws {
        let script = Tool.source("Tests/CommandTests/Scripts/read_store.py").path
        let read = try Tool.run([Tool.python, script, "--digest", store.path], program: "/usr/bin/env")
        try #require(read.status == 0, "\(read.errorOutput)")
        let dump = try store.run("dump", "--entries-only")
        #expect(dump.status == 0)
        let (found, expected) = (read.lines, dump.lines)
        #expect(found.count == expected.count + 1)
        // Compare one pair of lines, so that a failure does not print two complete stores.
        let different = zip(found, expected).first { $0 != $1 }
        #expect(different?.0 == different?.1)
        let printed = try #require(try object(try store.run("digest", "--format", "json").output)?["digest"] as? String)
        #expect(found.last == printed)
    }

    @Test(
        "the Python reader finds the same entries and the same digest as the tool",
        arguments: Rounds.quarter(0..<6 as Range<UInt64>)
    )
    func agrees(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let limits = seed % 2 == 0 ? [] : ["--limit-entries", "900", "--overflow", "dropOldest"]
        let directory = try ToolStore()
        if !limits.isEmpty {
            try FileManager.default.removeItem(atPath: directory.path)
            try #require(
                try Tool.run(["init", directory.path, "--local", "us", "--regions", "us,eu,ap"] + limits).status == 0
            )
        }
        for _ in 0..<8 {
            let start = Int.random(in: 1...1500, using: &random)
            let lines = (start..<(start + Int.random(in: 1...700, using: &random))).map { Self.line($0, seed: seed) }
            let shuffled = Bool.random(using: &random) ? lines.shuffled(using: &random) : lines
            let regions = Bool.random(using: &random) ? ["--region", "eu"] : ["--region", "eu", "--region", "ap"]
            let batch = Int.random(in: 1...400, using: &random)
            let outcome = try Tool.run(
                ["append", directory.path, "--batch", "\(batch)"] + regions,
                input: shuffled.joined(separator: "\n") + "\n"
            )
            try #require(outcome.status == 0, "\(outcome.errorOutput)")
            let queue = try directory.statistics("eu")
            let next = try #require(queue["nextPosition"] as? Int)
            let through = Int.random(in: 0..<next, using: &random)
            try directory.run("ack", "--region", "eu", "--through", "\(through)")
        }
        try compare(directory)
        let options = [[], ["--train-dictionary"], ["--level", "7"], ["--level", "1", "--train-dictionary"]]
        for more in [options.randomElement(using: &random) ?? [], ["--train-dictionary"]] {
            let compacted = try Tool.run(["compact", directory.path, "--in-place", "--yes"] + more)
            try #require(compacted.status == 0, "\(compacted.errorOutput)")
            let few = (2000..<2005).map { Self.line($0, seed: seed) }.joined(separator: "\n") + "\n"
            try directory.run("append", "--region", "ap", "--batch", "2", input: few)
            try compare(directory)
        }
    }

    /// A write of random shape, which depends only on its sequence and the seed.
    private static func line(_ sequence: Int, seed: UInt64) -> String {
        var random = SplitMix64(seed: seed &* 1_000_003 &+ UInt64(sequence))
        let key = Data(
            (0..<Int.random(in: 0...20, using: &random)).map { _ in UInt8.random(in: 0...255, using: &random) }
        )
        let isLong = Int.random(in: 0..<200, using: &random) == 0
        let value = Data(
            (0..<Int.random(in: 0...(isLong ? 90_000 : 120), using: &random)).map { _ in
                UInt8.random(in: 0...255, using: &random)
            }
        )
        var members = [
            #""origin":"\#(sequence % 9 == 0 ? "eu" : "us")""#, #""incarnation":\#(sequence % 4)"#,
            #""sequence":\#(sequence)"#, #""keyBase64":"\#(key.base64EncodedString())""#,
            #""valueBase64":"\#(value.base64EncodedString())""#,
        ]
        if sequence % 3 == 0 { members.append(#""timestampMs":\#(Int64.random(in: .min ... .max, using: &random))"#) }
        if sequence % 5 == 0 { members.append(#""clock":"clock \#(sequence)""#) }
        if sequence % 7 == 0 { members.append(#""kind":"delete""#) }
        return "{" + members.joined(separator: ",") + "}"
    }

    @Test("the Python reader finds the entries that a crash left in the journal", arguments: 0..<4 as Range<UInt64>)
    func crashed(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"]),
            options: .testing()
        )
        var sequence: UInt64 = 0
        for _ in 0..<60 {
            let count = UInt64([1, 1, 3, 400].randomElement(using: &random) ?? 1)
            let region: RegionID = Bool.random(using: &random) ? "eu" : "ap"
            try await controller.append((1...count).map { Noise.write(sequence + $0, 300) }, to: region)
            sequence += count
            let queue = try #require(try await controller.statistics().first { $0.region == region })
            guard Int.random(in: 0..<3, using: &random) == 0 else { continue }
            let through = UInt64.random(in: queue.headPosition..<queue.nextPosition, using: &random)
            try await controller.acknowledge(region, through: through)
        }
        let copy = directory.appending("crashed")
        try copyCrashed(directory.appending("store"), to: copy)
        await controller.close()
        #expect(FileManager.default.fileExists(atPath: copy + "/journal.0"))
        try compare(ToolStore(copy, in: directory))
    }

    @Test("the Python reader reads a store of real records") func realRecords() throws {
        let store = try ToolStore()
        let source = try String(contentsOfFile: "/usr/share/unicode/UnicodeData.txt", encoding: .utf8)
        let lines = source.split(separator: "\n").enumerated().map { index, record in
            #"{"origin":"us","incarnation":0,"sequence":\#(index + 1),"key":"U+\#(record.prefix { $0 != ";" })","value":"\#(record)"}"#
        }
        try store.run("append", "--region", "eu", input: lines.joined(separator: "\n") + "\n")
        try store.run("ack", "--region", "eu", "--through", "1000")
        try compare(store)
        try store.run("compact", "--in-place", "--train-dictionary", "--yes")
        try store.run(
            "append",
            "--region",
            "ap",
            "--batch",
            "1",
            input: lines.prefix(50).joined(separator: "\n") + "\n"
        )
        try compare(store)
    }
}
