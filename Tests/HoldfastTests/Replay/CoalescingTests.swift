import Holdfast
import HoldfastPlatform
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("Acknowledgements that cover several batches", .throttled) struct CoalescingTests {
    private static let region: RegionID = "eu-west-1"

    /// A queue with a backlog, of which each write is a batch of its own.
    private func backlog(
        _ count: UInt64,
        limits: QueueLimits = .unlimited,
        _ change: (inout ReplaySettings) -> Void = { _ in }
    ) async throws -> Deployment {
        let deployment = try await Deployment(limits: limits, source: SystemTime())
        var settings = impatient
        settings.batchEntriesMax = 1
        change(&settings)
        try await deployment.controller.setReplaySettings(settings, for: Self.region)
        try await deployment.controller.append((1...count).map { write($0, "k\($0 % 3)") }, to: Self.region)
        return deployment
    }

    /// Delivers the queue without waiting for a sync point, which would hasten the acknowledgements.
    private func deliver(_ controller: RegionFailoverController, _ sink: @escaping ReplaySink) async throws {
        try await shipping(controller, sink) { _ in
            try await until { try await controller.pendingCount(for: Self.region) == 0 }
        }
    }

    /// Whether any batch is sent while an earlier one is still queued.
    private func coalesces(_ controller: RegionFailoverController) async throws -> Bool {
        let isAhead = Lock(false)
        try await deliver(controller) { batch in
            let head = try await controller.statistics().first { $0.region == Self.region }?.headPosition
            if head != batch.first { isAhead.withLock { $0 = true } }
        }
        return isAhead.withLock { $0 }
    }

    @Test(
        "the replay reads on before it acknowledges, unless the queue is near a limit",
        arguments: [
            (QueueLimits.unlimited, TotalLimits(), true),
            (QueueLimits(entriesMax: 1000), TotalLimits(), true),
            (QueueLimits(entriesMax: 1 << 20, overflow: .dropOldest), TotalLimits(bytesMax: 1 << 40), true),
            (QueueLimits(entriesMax: 1000, overflow: .dropOldest), TotalLimits(), false),
            (QueueLimits(bytesMax: 1 << 20, overflow: .dropOldest), TotalLimits(), false),
            (QueueLimits(overflow: .dropOldest), TotalLimits(entriesMax: 1000), false),
        ]
    )
    func limits(limits: QueueLimits, total: TotalLimits, isCoalesced: Bool) async throws {
        let deployment = try await backlog(100, limits: limits)
        try await deployment.controller.setTotalLimits(total)
        #expect(try await coalesces(deployment.controller) == isCoalesced)
    }

    @Test("a full queue drops no write that the region has received") func dropOldest() async throws {
        let deployment = try await backlog(1, limits: QueueLimits(entriesMax: 3, overflow: .dropOldest))
        let (arrivals, arrived) = AsyncStream<UInt64>.makeStream()
        let sink: ReplaySink = { arrived.yield($0.through) }
        try await shipping(deployment.controller, sink) { _ in
            for await position in arrivals.prefix(100) {
                try await deployment.controller.append([write(position + 1)], to: Self.region)
            }
        }
        let queue = try #require(try await deployment.controller.statistics().first { $0.region == Self.region })
        #expect(queue.dropped == 0 && !queue.needsResync)
    }

    @Test("each batch asks the region for the last write of the one before") func confirmed() async throws {
        let deployment = try await backlog(50)
        let asked = Lock<[UInt64?]>([])
        try await deliver(deployment.controller) { batch in asked.withLock { $0.append(batch.confirmed?.sequence) } }
        #expect(asked.withLock { $0 } == [nil] + (1..<50).map { $0 })
    }

    @Test("a failure repeats only its own batch, and the attempts of one write do not count for the next")
    func failures() async throws {
        let deployment = try await backlog(30) { ($0.attemptsMax, $0.exhaustion) = (3, .park) }
        let received = Received()
        try await deliver(deployment.controller) { batch in
            received.take(batch)
            if batch.first % 5 == 0, batch.attempt < 3 { throw Unexpected("not yet") }
        }
        #expect(received.sequences == (1...30).flatMap { Array(repeating: $0, count: $0 % 5 == 0 ? 3 : 1) })
        #expect(try await deployment.controller.deadLetters(for: Self.region).isEmpty)
    }

    @Test("a sink that acknowledges its own batches loses no write that was held back") func heldBack() async throws {
        let deployment = try await backlog(300) {
            ($0.attemptsMax, $0.exhaustion, $0.batchEntriesMax) = (1, .parkKey, 5)
        }
        let received = Received()
        try await deliver(deployment.controller) { batch in
            if batch.first == 1 { throw Unexpected("refused") }
            received.take(batch)
            if batch.first % 2 == 0 { try await batch.acknowledge() }
        }
        let letters = try await deployment.controller.deadLetters(for: Self.region).map(\.position)
        #expect((received.sequences + letters).sorted() == Array(1...300))
    }

    @Test("closing the store acknowledges what has been delivered, even if a later send hangs") func close()
        async throws
    {
        let deployment = try await backlog(10)
        let (arrivals, arrived) = AsyncStream<Void>.makeStream()
        let sink: ReplaySink = { batch in
            guard batch.first == 10 else { return }
            arrived.finish()
            try await Task.sleep(for: .seconds(3600))
        }
        let service = ReplayService(deployment.controller, sinks: [Self.region: sink])
        let running = Task { try await service.run() }
        for await _ in arrivals {}
        let reopened = try await deployment.reopened()
        #expect(try await reopened.pendingCount(for: Self.region) == 1)
        running.cancel()
        _ = await running.result
    }

    @Test("closing the store during a backlog repeats at most one batch") func closeWhileSending() async throws {
        let deployment = try await backlog(5000)
        let (arrivals, arrived) = AsyncStream<Void>.makeStream()
        let last = Lock<UInt64>(0)
        let sink: ReplaySink = { batch in
            last.withLock { $0 = batch.through }
            if batch.first == 10 { arrived.finish() }
        }
        let service = ReplayService(deployment.controller, sinks: [Self.region: sink])
        let running = Task { try await service.run() }
        for await _ in arrivals {}
        let reopened = try await deployment.reopened()
        _ = await running.result
        #expect(try await reopened.pendingCount(for: Self.region) + last.withLock { $0 } <= 5001)
    }

    @Test("the history has a replay after a backlog or a failure, but not after each write") func events() async throws
    {
        let deployment = try await backlog(20)
        let controller = deployment.controller
        let sink: ReplaySink = { if $0.first == 31, $0.attempt == 1 { throw RegionUnavailable("down") } }
        try await shipping(controller, sink) { _ in
            for sequence in 21...40 as ClosedRange<UInt64> {
                try await controller.wait(for: controller.syncPoint(for: Self.region))
                try await controller.append([write(sequence)], to: Self.region)
            }
        }
        #expect(try await controller.history().map(\.kind) == [.replayed(entries: 20), .replayed(entries: 1)])
    }
}
