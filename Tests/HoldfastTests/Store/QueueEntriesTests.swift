import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The entries of a batch", .throttled) struct QueueEntriesTests {
    /// Appends some writes together with earlier ones, so that frames contain entries that are skipped.
    private static func appended(
        _ seed: UInt64,
        to controller: RegionFailoverController
    ) async throws -> [OutstandingWrite] {
        var random = SplitMix64(seed: seed)
        var all: [OutstandingWrite] = []
        var next: [RegionID: UInt64] = [:]
        for _ in 0..<20 {
            var call: [OutstandingWrite] = []
            for _ in 0..<Int.random(in: 1...60, using: &random) {
                let origin = Deployment.regions.randomElement(using: &random) ?? "us-east-1"
                next[origin, default: 0] += UInt64.random(in: 1...2, using: &random)
                call.append(
                    OutstandingWrite(
                        origin: origin,
                        incarnation: 7,
                        sequence: next[origin] ?? 0,
                        key: bytes(0...9, &random),
                        value: bytes(0...300, &random),
                        kind: Bool.random(using: &random) ? .put : .delete,
                        timestamp: Bool.random(using: &random) ? Timestamp(milliseconds: 5) : nil,
                        clock: bytes(0...2, &random)
                    )
                )
            }
            let repeated = all.shuffled(using: &random).prefix(5)
            try await controller.append((call + repeated).shuffled(using: &random), to: "eu-west-1")
            let queued = try await controller.pendingCount(for: "eu-west-1")
            all += call
            try #require(queued == UInt64(all.count), "seed \(seed)")
        }
        return all
    }

    private static func bytes(_ count: ClosedRange<Int>, _ random: inout SplitMix64) -> [UInt8] {
        (0..<Int.random(in: count, using: &random)).map { _ in UInt8(truncatingIfNeeded: random.next()) }
    }

    @Test(
        "a batch has the appended writes at their positions, as a whole and in parts",
        arguments: Rounds.seeds(2, thorough: 5)
    )
    func same(seed: UInt64) async throws {
        let deployment = try await Deployment()
        let writes = try await Self.appended(seed, to: deployment.controller)
        var iterator = deployment.controller.batches(for: "eu-west-1", entriesMax: .max, bytesMax: .max)
            .makeAsyncIterator()
        let entries = try #require(try await iterator.next()).entries
        #expect(Set(entries.map(\.write)) == Set(writes), "seed \(seed)")
        #expect(entries.map(\.position) == Array(1...UInt64(writes.count)), "seed \(seed)")
        #expect(entries.rawBytes == writes.reduce(0) { $0 + $1.rawBytes }, "seed \(seed)")
        let part = entries[10..<entries.count - 3]
        #expect(part.startIndex == 10 && Array(part) == Array(Array(entries)[10..<entries.count - 3]), "seed \(seed)")
        #expect([part.firstPosition, part.lastPosition] == [11, UInt64(writes.count) - 3], "seed \(seed)")
        var seen: [QueueEntry] = []
        part.forEachPayload { position, key, value in
            var entry = part[10 + seen.count]
            #expect(entry.position == position, "seed \(seed)")
            entry.write.key = key.indices.map { key[$0] }
            entry.write.value = value.indices.map { value[$0] }
            seen.append(entry)
        }
        #expect(seen == Array(part), "seed \(seed)")
        await deployment.controller.close()
    }

    @Test("a batch keeps to its limits, but its first entry may have any size") func bounds() async throws {
        let deployment = try await Deployment()
        let writes = try await Self.appended(9, to: deployment.controller)
        var received = 0
        for try await batch in deployment.controller.batches(for: "eu-west-1", entriesMax: 7, bytesMax: 250) {
            #expect(batch.entries.count == 1 || batch.entries.count <= 7 && batch.entries.rawBytes <= 250)
            received += batch.entries.count
            try await batch.acknowledge()
        }
        #expect(received == writes.count)
        await deployment.controller.close()
    }
}
