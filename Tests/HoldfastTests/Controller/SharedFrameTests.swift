import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import HoldfastZstd
import TestSupport
import Testing

@testable import ReplayStore

@Suite("Concurrent single writes for several regions", .throttled) struct SharedFrameTests {
    private static let regions: [RegionID] = ["us", "eu", "ap", "sa"]

    @Test("each queue has every write once, at the position of its receipt", arguments: Rounds.seeds(3, thorough: 30))
    func receipts(seed: UInt64) async throws {
        let deployment = try await Deployment(Self.regions)
        let controller = deployment.controller
        let receipts = try await withThrowingTaskGroup(of: [(key: String, AppendReceipt)].self) { group in
            for caller in 0..<16 as Range<UInt64> {
                group.addTask { try await append(to: controller, seed: seed * 100 + caller) }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
        var identities: [String: WriteIdentity] = [:]
        for region in Self.regions.dropFirst() {
            var entries: [QueueEntry] = []
            for try await batch in controller.batches(for: region) {
                entries += batch.entries
                try await batch.acknowledge()
            }
            let accepted = receipts.filter { $1.region == region && $1.duplicates.isEmpty }
            let expected = accepted.sorted { $0.1.positions.lowerBound < $1.1.positions.lowerBound }
            #expect(entries.map(\.write.keyText) == expected.map(\.key))
            #expect(entries.map(\.position) == expected.map(\.1.positions.lowerBound))
            #expect(Set(entries.map(\.write.identity)).count == entries.count && !entries.contains(where: \.continues))
            for entry in entries {
                let known = identities.updateValue(entry.write.identity, forKey: entry.write.keyText)
                #expect(known == nil || known == entry.write.identity)
            }
        }
        await controller.close()
        #expect(try StoreCheck.run(deployment.path, level: .full).findings == [])
    }

    @Test("a single write reserves disk space for each of its regions") func space() throws {
        let value = [UInt8](repeating: 1, count: 3000)
        for writes in [.new([.put([1], value)]), .known([write(1, "k", String(repeating: "v", count: 3000))])]
            as [AppendWrites]
        {
            let now = Timestamp(milliseconds: 0)
            let call = try AppendCall(
                writes,
                to: Self.regions,
                ifEpoch: nil,
                enqueuedAt: now,
                codec: FrameCodec(),
                level: 0
            )
            #expect(call.diskBytesMax(pageSize: 4096) > value.count * Self.regions.count)
        }
    }

    /// Appends new writes, and writes with identities that other callers repeat for other regions.
    private func append(to controller: RegionFailoverController, seed: UInt64) async throws
        -> [(key: String, AppendReceipt)]
    {
        var random = SplitMix64(seed: seed)
        var receipts: [(key: String, AppendReceipt)] = []
        for number in 0..<40 {
            let choices: [[RegionID]] = [["eu", "ap"], ["eu", "ap"], ["eu", "ap"], ["ap", "sa", "eu"], ["ap"]]
            let regions = try #require(choices.randomElement(using: &random))
            if Bool.random(using: &random) {
                let (key, size) = ("new-\(seed)-\(number)", Int.random(in: 0..<20, using: &random) == 0 ? 30_000 : 50)
                let writes = [NewWrite.put(key, String(repeating: "v", count: size))]
                receipts += try await controller.append(new: writes, to: regions).map { (key, $0) }
            } else {
                let sequence = UInt64.random(in: 1...200, using: &random)
                let key = "known-\(sequence)"
                receipts += try await controller.append([write(sequence, key)], to: regions).map { (key, $0) }
            }
        }
        return receipts
    }
}
