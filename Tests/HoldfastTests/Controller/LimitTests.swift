import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("Limits of queues", .throttled) struct LimitTests {
    private func queue(_ controller: RegionFailoverController, _ region: RegionID) async throws -> QueueStatistics {
        try #require(try await controller.statistics().first { $0.region == region })
    }

    @Test(
        "a limit on age refuses appends, or drops only the entries that are older",
        arguments: QueueLimits.Overflow.allCases
    )
    func age(overflow: QueueLimits.Overflow) async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        let region: RegionID = "eu-west-1"
        for sequence in 1...10 as ClosedRange<UInt64> {
            try await controller.append([write(sequence)], to: region)
            deployment.time.advance(milliseconds: 1000)
        }
        let limits = QueueLimits(ageMaxMilliseconds: 4500, overflow: overflow)
        let estimate = try await controller.dropEstimate(of: limits, for: region)
        #expect(try await controller.setLimits(limits, for: region) == estimate)
        #expect(try await queue(controller, region).entries == 10)
        let refused = await code { try await controller.append([write(11)], to: region) }
        let after = try await queue(controller, region)
        switch overflow {
        case .reject:
            #expect(estimate == .nothing)
            #expect(refused == .full)
            #expect((after.entries, after.dropped, after.needsResync) == (10, 0, false))
            try await controller.acknowledge(region, through: 6)
            try await controller.append([write(11)], to: region)
            #expect(try await controller.tick().isEmpty)
        case .dropOldest:
            #expect(estimate == DropEstimate(entries: 6, positions: 1...6))
            #expect(refused == nil)
            #expect((after.headPosition, after.entries, after.dropped, after.needsResync) == (7, 5, 6, true))
            // Entries also expire in a queue that gets no appends.
            deployment.time.advance(milliseconds: 2000)
            try await controller.tick()
            #expect(try await queue(controller, region).headPosition == 9)
        }
        await controller.close()
        #expect(try StoreCheck.run(deployment.path, level: .full).findings.filter { $0.severity == .error } == [])
    }

    @Test("setting a limit returns what the next append will drop", arguments: 0..<12 as Range<UInt64>)
    func estimate(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let deployment = try await Deployment()
        let controller = deployment.controller
        let region: RegionID = "eu-west-1"
        var sequence: UInt64 = 1
        for _ in 0..<Int.random(in: 1...12, using: &random) {
            let count = UInt64.random(in: 1...300, using: &random)
            try await controller.append(
                (sequence..<(sequence + count)).map { write($0, "k", "\($0 &* 0x9E37_79B9)") },
                to: region
            )
            sequence += count
            deployment.time.advance(milliseconds: Int64.random(in: 0...5000, using: &random))
        }
        let before = try await queue(controller, region)
        try await controller.acknowledge(region, through: UInt64.random(in: 0..<before.nextPosition, using: &random))
        let start = try await queue(controller, region)
        let limits = QueueLimits(
            entriesMax: Bool.random(using: &random) ? UInt64.random(in: 1...2000, using: &random) : nil,
            bytesMax: Bool.random(using: &random) ? UInt64.random(in: 1...start.storedBytes + 1, using: &random) : nil,
            ageMaxMilliseconds: Bool.random(using: &random) ? UInt64.random(in: 0...30_000, using: &random) : nil,
            overflow: .dropOldest
        )
        let estimate = try await controller.setLimits(limits, for: region)
        // A duplicate needs no room, so the append drops only what the limits demand.
        try await controller.append([write(1, "k", "\(0x9E37_79B9)")], to: region)
        try await controller.tick()
        let same = try await queue(controller, region)
        #expect(same.dropped <= estimate.entries, "seed \(seed)")
        #expect(estimate.positions.map { UInt64($0.count) } ?? 0 == estimate.entries)
        #expect(estimate.positions.map { $0.lowerBound == start.headPosition } ?? true)
    }

    @Test("the total limit leaves each region its share, whatever the others have queued") func shares() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        try await controller.setTotalLimits(TotalLimits(entriesMax: 600))
        // Two thirds of the total belong to no region. A region that is away takes them, and its own share.
        var accepted: UInt64 = 0
        while await code({ try await controller.append([write(accepted + 1)], to: "eu-west-1") }) == nil {
            accepted += 1
        }
        #expect(accepted == 600 - 100 - 100)
        for sequence in 1...100 as ClosedRange<UInt64> {
            try await controller.append([write(sequence)], to: "ap-northeast-1")
        }
        let beyond = await code { try await controller.append([write(101)], to: "ap-northeast-1") }
        #expect(beyond == .full)
        // A call for several regions fits for all of them, or for none.
        let both = await code { try await controller.append([write(700)], to: ["us-east-1", "eu-west-1"]) }
        #expect(both == .full)
        #expect(try await controller.pendingCount(for: "us-east-1") == 0)
        try await controller.append([write(700)], to: "us-east-1")
        // A share that is set belongs to its region alone.
        try await controller.setLimits(QueueLimits(sharePercent: 50), for: "ap-northeast-1")
        for sequence in 101...300 as ClosedRange<UInt64> {
            try await controller.append([write(sequence)], to: "ap-northeast-1")
        }
        let more = await code { try await controller.setLimits(QueueLimits(sharePercent: 51), for: "eu-west-1") }
        #expect(more == .invalidConfiguration)
        await controller.close()
        #expect(try StoreCheck.run(deployment.path, level: .full).findings == [])
    }

    @Test("the limit on bytes is exact, also for a call with duplicates") func bytes() async throws {
        let region: RegionID = "eu-west-1"
        let calls = [[write(1), write(2)], [write(2), write(3)]]
        var stored: UInt64 = 0
        // First measure the size of both calls, then allow exactly that, then one byte less.
        for missing in [nil, 0, 1] as [UInt64?] {
            let deployment = try await Deployment(limits: QueueLimits(bytesMax: missing.map { stored - $0 }))
            try await deployment.controller.append(calls[0], to: region)
            let refused = await code { try await deployment.controller.append(calls[1], to: region) }
            #expect(refused == (missing == 1 ? .full : nil))
            if missing == nil { stored = try await queue(deployment.controller, region).storedBytes }
            await deployment.controller.close()
        }
    }

    @Test("the total limit survives a restart, and counts stored bytes") func totalBytes() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        try await controller.setTotalLimits(TotalLimits(bytesMax: 60_000))
        await controller.close()
        let again = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        #expect(try await again.totalLimits() == TotalLimits(bytesMax: 60_000))
        var sequence: UInt64 = 1
        while await code({ try await again.append([write(sequence, "k", "\(sequence)")], to: "eu-west-1") }) == nil {
            sequence += 1
        }
        let stored = try await queue(again, "eu-west-1").storedBytes
        #expect((35_000...40_000).contains(stored))
        try await again.append([write(1)], to: "ap-northeast-1")
        await again.close()
    }

    @Test("under the total limit, a region drops only its own oldest entries") func totalDrop() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        try await controller.setTotalLimits(TotalLimits(entriesMax: 60))
        try await controller.setLimits(QueueLimits(overflow: .dropOldest), for: "eu-west-1")
        try await controller.append((1...10).map { write($0) }, to: "ap-northeast-1")
        for sequence in 1...100 as ClosedRange<UInt64> {
            try await controller.append([write(sequence)], to: "eu-west-1")
        }
        let queue = try await queue(controller, "eu-west-1")
        #expect((queue.entries, queue.dropped, queue.needsResync) == (40, 60, true))
        #expect(try await controller.pendingCount(for: "ap-northeast-1") == 10)
        await controller.close()
        #expect(try StoreCheck.run(deployment.path, level: .full).findings.filter { $0.severity == .error } == [])
    }

    @Test("callers that wait for room are served in order") func waits() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 5))
        let controller = deployment.controller
        try await controller.append((1...5).map { write($0) }, to: "eu-west-1")
        let served = Served()
        try await withThrowingTaskGroup(of: Void.self) { group in
            for sequence in 6...25 as ClosedRange<UInt64> {
                let before = deployment.time.sleepers
                group.addTask {
                    let receipt = try await controller.append(
                        [write(sequence)],
                        to: "eu-west-1",
                        waitMilliseconds: 60_000
                    )
                    served.positions.withLock { $0.append(receipt.first) }
                }
                // Wait until this call is in line before the next one starts.
                try await until { deployment.time.sleepers > before }
            }
            for position in 1...20 as ClosedRange<UInt64> {
                try await controller.acknowledge("eu-west-1", through: position)
                try await until { served.positions.withLock { $0.count } == Int(position) }
            }
            try await group.waitForAll()
        }
        let entries = try await controller.drain("eu-west-1").entries
        #expect(entries.map(\.write.sequence) == [21, 22, 23, 24, 25])
        #expect(served.positions.withLock { $0 } == Array(6...25))
    }

    @Test("a waiting append continues when another region makes room in the total, or when all its regions have room")
    func waitsForAny() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 5, sharePercent: 0))
        let controller = deployment.controller
        try await controller.setTotalLimits(TotalLimits(entriesMax: 6))
        try await controller.append((1...5).map { write($0) }, to: "eu-west-1")
        try await controller.append([write(6)], to: "us-east-1")
        async let single = controller.append([write(7)], to: "us-east-1", waitMilliseconds: 60_000)
        try await until { deployment.time.sleepers == 1 }
        try await controller.acknowledge("eu-west-1", through: 1)
        #expect(try await single.accepted == 1)
        // The append is refused for one region, and then for the other.
        try await controller.setTotalLimits(.unlimited)
        try await controller.append([write(8)], to: "eu-west-1")
        try await controller.append((9...11).map { write($0) }, to: "us-east-1")
        async let both = controller.append([write(12)], to: ["eu-west-1", "us-east-1"], waitMilliseconds: 60_000)
        try await until { deployment.time.sleepers == 1 }
        try await controller.acknowledge("eu-west-1", through: 2)
        try await controller.acknowledge("us-east-1", through: 1)
        #expect(try await both.map(\.accepted) == [1, 1])
        await controller.close()
    }

    @Test("a call that can never fit is refused at once, however long it may wait") func neverFits() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 5))
        let controller = deployment.controller
        let six = (1...6).map { write($0) }
        do throws(HoldfastError) {
            try await controller.append(six, to: "eu-west-1", waitMilliseconds: 60_000)
            Issue.record("six fit into five")
        } catch {
            #expect(error.code == .full && error.neverFits)
        }
        #expect(deployment.time.sleepers == 0)
        try await controller.append((1...5).map { write($0) }, to: "eu-west-1")
        let later = await code { try await controller.append([write(6)], to: "eu-west-1") }
        #expect(later == .full)
        await controller.close()
    }

    @Test("a wait for room ends after its time or by cancellation, and queues nothing", arguments: [false, true])
    func waitEnds(isCancelled: Bool) async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 1))
        let controller = deployment.controller
        try await controller.append([write(1)], to: "eu-west-1")
        let waiting = Task {
            await code { try await controller.append([write(2)], to: "eu-west-1", waitMilliseconds: 500) }
        }
        try await until { deployment.time.sleepers == 1 }
        if isCancelled { waiting.cancel() } else { deployment.time.advance(milliseconds: 500) }
        #expect(await waiting.value == (isCancelled ? .cancelled : .full))
        try await controller.acknowledge("eu-west-1", through: 1)
        #expect(try await controller.pendingCount(for: "eu-west-1") == 0)
        try await controller.append([write(3)], to: "eu-west-1", waitMilliseconds: 500)
    }
}

/// The positions in the order in which the appends returned.
private final class Served: Sendable {
    let positions = Lock<[UInt64]>([])
}
