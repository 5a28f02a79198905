import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@testable import ReplayStore

@Suite("Merging of small blocks before a checkpoint", .throttled) struct MergeTests {
    private let region: RegionID = "eu-west-1"

    /// The number of entries in each block of the region's queue, according to the data file and the journal.
    private func blocks(_ path: String) throws -> [Int] {
        var blocks: [Int] = []
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            guard let row = try view.regionRow("eu-west-1") else { return }
            try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
                blocks.append(try format("A block") { () throws(FormatError) in try block.header() }.entries)
                return true
            }
        }
        return blocks
    }

    @Test("single writes take as much space as those of one call, after a close and after a crash", arguments: [0, 1])
    func size(level: Int) async throws {
        var options = StoreOptions.testing(compressionLevel: level)
        options.journalFileBytes = 3 << 19
        let single = try await Deployment(options: options)
        let together = try await Deployment(options: options)
        var random = SplitMix64(seed: 7)
        let writes = (1...1500).map { sequence in
            write(
                sequence,
                "order:\(sequence)",
                #"{"customer":"\#(random.next())","total":\#(random.next() % 10_000)}"#
            )
        }
        for write in writes { try await single.controller.append([write], to: region) }
        for start in stride(from: 0, to: writes.count, by: 256) {
            try await together.controller.append(Array(writes[start..<min(start + 256, writes.count)]), to: region)
        }
        let crashed = single.directory.appending("crashed")
        try copyCrashed(single.path, to: crashed)
        await single.controller.close()
        await together.controller.close()
        func stored(_ path: String) throws -> UInt64 {
            try #require(try QueueContents.read(storeAt: path)[region]).statistics.storedBytes
        }
        let (found, expected) = (try stored(single.path), try stored(together.path))
        #expect(found < expected + expected / 5, "\(found) bytes, not \(expected)")
        // Only the writes since the last merge have a block each.
        #expect(try blocks(crashed).count < 500)
        for path in [single.path, crashed] {
            let contents = try #require(try QueueContents.read(storeAt: path)[region])
            #expect(contents.entries.map(\.write) == writes)
            #expect(try StoreCheck.run(path, level: .full).isClean)
        }
    }

    @Test("merged queues have the same entries, and few small blocks are left", arguments: Rounds.seeds(3, thorough: 8))
    func anyWork(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        var options = StoreOptions.testing(compressionLevel: Int(seed % 2))
        options.journalFileBytes = 16 << 10
        let deployment = try await Deployment(options: options)
        let controller = deployment.controller
        var (next, head) = (1 as UInt64, 1 as UInt64)
        var writes: [UInt64: OutstandingWrite] = [:]
        for step in 0..<300 {
            // Now and then a call with more writes, or with a larger one.
            let count = UInt64([1, 1, 1, 1, 1, 1, 2, 30].randomElement(using: &random) ?? 1)
            let size = [10, 100, 500, 500, 9000].randomElement(using: &random) ?? 10
            let some = (next..<(next + count)).map { Noise.write($0, size) }
            try await controller.append(some, to: [region, "ap-northeast-1"])
            for write in some { writes[write.sequence] = write }
            next += count
            guard step % 9 == 0 else { continue }
            head = max(head, next - UInt64.random(in: 0...min(next - 1, 80), using: &random))
            try await controller.acknowledge(region, through: head - 1)
            if step % 27 == 0 {
                // A repeated write is found in a merged block.
                let again = writes[UInt64.random(in: head...max(head, next - 1), using: &random)]
                if let again {
                    #expect(try await controller.append([again], to: region).duplicates == [0], "seed \(seed)")
                }
            }
        }
        await controller.close()
        for (region, first) in [(region, head), ("ap-northeast-1", 1)] {
            let contents = try #require(try QueueContents.read(storeAt: deployment.path)[region])
            #expect(contents.entries.map(\.position) == Array(first..<next), "seed \(seed)")
            #expect(contents.entries.map(\.write) == (first..<next).compactMap { writes[$0] }, "seed \(seed)")
        }
        #expect(try StoreCheck.run(deployment.path, level: .full).isClean, "seed \(seed)")
    }
}
