import Foundation
import Holdfast
import HoldfastBytes
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("Long reads, which several threads decode", .throttled) struct LongReadTests {
    private let region: RegionID = "eu-west-1"

    /// A deployment with batches of any size for the region, and what they are.
    private func filled(_ random: inout SplitMix64, level: Int, writes count: UInt64) async throws -> (
        Deployment, [OutstandingWrite]
    ) {
        let options = StoreOptions.testing(compressionLevel: level)
        let deployment = try await Deployment(options: options)
        var writes: [OutstandingWrite] = []
        while writes.count < count {
            let (first, size) = (UInt64(writes.count + 1), Int.random(in: 0...3000, using: &random))
            let some = (first..<(first + UInt64.random(in: 1...400, using: &random))).map { Noise.write($0, size) }
            try await deployment.controller.append(some, to: region)
            writes += some
        }
        return (deployment, writes)
    }

    @Test("a long read returns the entries up to its limits", arguments: Rounds.seeds(2, thorough: 6))
    func limits(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let (deployment, writes) = try await filled(&random, level: Int(seed % 2), writes: 3000)
        let store = deployment.controller.store
        for round in 0..<12 {
            let head = try #require(try await store.statistics().first { $0.region == region }).headPosition
            let waiting = writes[Int(head - 1)...]
            let entriesMax = [.max, Int.random(in: 1...4000, using: &random)][round % 2]
            let bytesMax = [.max, Int.random(in: 1...(4 << 20), using: &random)][round / 2 % 2]
            var bytes = 0
            let expected = waiting.prefix(entriesMax).prefix { write in
                bytes += write.rawBytes
                return bytes <= bytesMax || bytes == write.rawBytes
            }
            let read = try await store.readHead(region, entriesMax: entriesMax, bytesMax: bytesMax) {
                Timestamp(milliseconds: 0)
            }
            #expect(read.entries.firstPosition == head, "seed \(seed), round \(round)")
            #expect(read.entries.map(\.write) == Array(expected), "seed \(seed), round \(round)")
            // The next head is inside a block.
            try await deployment.controller.acknowledge(region, through: head + UInt64(round * 13))
        }
        await deployment.controller.close()
    }

    @Test(
        "a long read ends before a damaged block, and the next one continues behind it",
        arguments: 0..<6 as Range<UInt64>
    )
    func damaged(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let (deployment, writes) = try await filled(&random, level: Int(seed % 2), writes: 4000)
        await deployment.controller.close()
        var blocks: [(positions: ClosedRange<UInt64>, bytes: [UInt8])] = []
        try StoreReader.open(deployment.path).withSnapshot { (view) throws(HoldfastError) in
            guard let row = try view.regionRow("eu-west-1") else { return }
            try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
                let header = try format("A block") { () throws(FormatError) in try block.header() }
                blocks.append((header.firstPosition...header.lastPosition, block.bytes.array))
                return true
            }
        }
        let lost = blocks[Int.random(in: 3..<(blocks.count - 3), using: &random)]
        let file = URL(fileURLWithPath: deployment.path + "/data.mdb")
        var data = try Data(contentsOf: file)
        let place = try #require(data.range(of: Data(lost.bytes)))
        data[Int.random(in: place, using: &random)] ^= 1 << UInt8.random(in: 0..<8, using: &random)
        try data.write(to: file)

        let controller = try await RegionFailoverController.open(at: deployment.path, options: Deployment.options)
        var (read, reads) = ([] as [OutstandingWrite], 0)
        for try await batch in controller.batches(for: region, entriesMax: .max, bytesMax: .max) {
            read += batch.entries.map(\.write)
            reads += 1
            try await batch.acknowledge()
        }
        let expected = writes.indices.filter { !lost.positions.contains(UInt64($0 + 1)) }.map { writes[$0] }
        #expect(read == expected, "seed \(seed)")
        // The part of an append before the damaged block is a batch of its own.
        #expect((2...3).contains(reads), "seed \(seed)")
        #expect(try await controller.statistics().first { $0.region == region }?.lost == UInt64(lost.positions.count))
        await controller.close()
    }

    @Test("a read whose task is cancelled, or whose store is closed, returns everything or throws")
    func ended() async throws {
        var random = SplitMix64(seed: 1)
        let (deployment, writes) = try await filled(&random, level: 1, writes: 3000)
        let (store, region) = (deployment.controller.store, region)
        let reads = (0..<12).map { number in
            let task = Task {
                try await store.readHead(region, entriesMax: .max, bytesMax: .max) { Timestamp(milliseconds: 0) }
            }
            if number % 3 == 0 { task.cancel() }
            return task
        }
        _ = try await reads[1].value
        await deployment.controller.close()
        for read in reads {
            switch await read.result {
            case .success(let head): #expect(head.entries.count == writes.count)
            case .failure(let error): #expect((error as? HoldfastError)?.code == .closed)
            }
        }
    }
}
