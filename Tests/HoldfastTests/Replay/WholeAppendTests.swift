import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

private let region: RegionID = "eu-west-1"

@Suite("Batches end between appends", .timeout(minutes: 10), .throttled) struct WholeAppendTests {
    private struct Rejected: Error, CustomStringConvertible {
        var description: String { "card 4111" }
    }

    /// Appends calls of these sizes, and returns the sequences with which they end.
    @discardableResult
    private func append(_ sizes: [UInt64], to controller: RegionFailoverController) async throws -> [UInt64] {
        var ends: [UInt64] = []
        for size in sizes {
            let last = ends.last ?? 0
            try await controller.append((last + 1...last + size).map { write($0) }, to: region)
            ends.append(last + size)
        }
        return ends
    }

    private func storedEnds(_ controller: RegionFailoverController) async throws -> [UInt64] {
        let head = try await LocalQueues(controller).readHead(region, from: nil, entriesMax: .max, bytesMax: .max)
        return head.entries.filter { !$0.continues }.map(\.write.sequence)
    }

    @Test("the boundaries survive merged blocks, duplicates and a compaction") func stored() async throws {
        let deployment = try await Deployment()
        var random = SplitMix64(seed: 7)
        let sizes = (0..<40).map { _ in UInt64.random(in: 1...2, using: &random) } + [3, 256, 257, 600, 1, 5]
        var ends = try await append(sizes, to: deployment.controller)
        // The last writes of this call are duplicates, and so is its whole second frame.
        let last = try #require(ends.last)
        try await deployment.controller.append(([last + 1, last + 2] + (1...300)).map { write($0) }, to: region)
        ends.append(last + 2)
        #expect(try await storedEnds(deployment.controller) == ends)
        await deployment.controller.close()
        #expect(try await Tool.runBeside(["compact", deployment.path, "--in-place", "--yes"]).status == 0)
        let reopened = try await RegionFailoverController.open(at: deployment.path, options: .testing())
        #expect(try await storedEnds(reopened) == ends)
        var pulled: [UInt64] = []
        for try await batch in reopened.batches(for: region, entriesMax: 601) {
            pulled.append(batch.through)
            try await batch.acknowledge()
        }
        #expect(pulled.count > 1 && Set(pulled).isSubset(of: ends) && pulled.last == ends.last)
        await reopened.close()
    }

    @Test("outages and rejections reduce the batches, but split no small append", arguments: [false, true])
    func failures(isRejection: Bool) async throws {
        let deployment = try await Deployment(source: SystemTime())
        let controller = deployment.controller
        try await controller.setReplaySettings(impatient, for: region)
        let ends = try await append(Array(repeating: 3, count: 200), to: controller)
        let (sends, throughs) = (Lock(0), Lock<[UInt64]>([]))
        let sink: ReplaySink = { batch in
            throughs.withLock { $0.append(batch.through) }
            guard sends.withLock({ exchange(&$0, with: $0 + 1) }) < 12 else { return }
            throw isRejection ? Rejected() : RegionUnavailable("down") as any Error
        }
        try await shipping(controller, sink) { _ in
            try await until { try await controller.pendingCount(for: region) == 0 }
        }
        #expect(throughs.withLock { Set($0).isSubset(of: ends) && $0.contains(3) })
        // Batches that were cut count as full, and so grow again.
        #expect(sends.withLock { $0 } < 100)
        await deployment.controller.close()
    }

    @Test("a rejection or an outage never splits a large append, but a lower setting does", arguments: [false, true])
    func undecided(isRejection: Bool) async throws {
        let deployment = try await Deployment(source: SystemTime())
        let controller = deployment.controller
        var settings = impatient
        try await controller.setReplaySettings(settings, for: region)
        try await append([200, 200], to: controller)
        let (received, sends) = (Received(), Lock(0))
        let sink: ReplaySink = { batch in
            sends.withLock { $0 += 1 }
            var outage = RegionUnavailable("status 503")
            outage.mayBeLimit = true
            guard batch.entries.count <= 50 else { throw isRejection ? Rejected() : outage as any Error }
            received.take(batch)
        }
        try await shipping(controller, sink) { _ in
            try await until { sends.withLock { $0 } > 12 }
            #expect(received.sequences.isEmpty)
            settings.batchEntriesMax = 50
            try await controller.setReplaySettings(settings, for: region)
            try await until { try await controller.pendingCount(for: region) == 0 }
        }
        #expect(received.sequences == Array(1...400))
        await deployment.controller.close()
    }

    @Test("an append that exceeds a region's quota is split after it has failed") func tooLarge() async throws {
        let deployment = try await Deployment(source: SystemTime())
        let controller = deployment.controller
        try await controller.setReplaySettings(impatient, for: region)
        try await append([200, 200], to: controller)
        let (received, first) = (Received(), Lock<Int?>(nil))
        let sink: ReplaySink = { batch in
            first.withLock { $0 = $0 ?? batch.entries.count }
            guard batch.entries.count <= 50 else { throw RegionUnavailable("quota", retryAfterMilliseconds: 0) }
            received.take(batch)
        }
        try await shipping(controller, sink) { _ in
            try await until { try await controller.pendingCount(for: region) == 0 }
        }
        #expect(first.withLock { $0 } == 200 && received.sequences == Array(1...400))
        await deployment.controller.close()
    }
}
