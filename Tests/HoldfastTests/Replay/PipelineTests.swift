import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastReceiver

@Suite("Several batches in flight", .timeout(minutes: 10), .throttled) struct PipelineTests {
    private struct Refused: Error {}

    /// A region whose processes share one database, and a network that loses, repeats and reorders requests.
    private final class Region: NegotiatingTarget {
        let applied = Lock<[UInt64]>([])
        let pipelined = Lock(0)
        private let seen = Lock<Set<UInt64>>([])
        private let processes: Lock<[BatchReceiver]>
        private let faults: Lock<SplitMix64>
        private let isFaulty: Bool
        private let refused: UInt64?

        init(processes count: Int = 1, faultSeed: UInt64? = nil, refusing refused: UInt64? = nil) {
            processes = Lock((0..<count).map { _ in BatchReceiver() })
            faults = Lock(SplitMix64(seed: faultSeed ?? 0))
            (self.refused, isFaulty) = (refused, faultSeed != nil)
        }

        func probe() {}
        func send(_ batch: ReplayBatch) { Issue.record("The batch was sent without negotiation.") }

        func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
            if options.after != nil { pipelined.withLock { $0 += 1 } }
            let (dice, delay) = faults.withLock {
                (Int.random(in: 0..<100, using: &$0), Int.random(in: 0..<200, using: &$0))
            }
            for _ in 0..<delay { await Task.yield() }
            let fault = isFaulty ? dice : 100
            if fault < 2 { throw RegionUnavailable("the request was lost") }
            if fault == 2 { processes.withLock { $0[0] = BatchReceiver() } }
            let receiver = processes.withLock { $0[delay < 190 ? 0 : $0.count - 1] }
            if fault >= 90, fault < 100 { _ = try? await post(batch, options, to: receiver) }
            let response = try await post(batch, options, to: receiver)
            if fault == 3 { throw RegionUnavailable("the response was lost") }
            guard response.status == 200 else { throw BatchDeclined(.order, response.body) }
            return ReceiverFeatures(headers: Dictionary(response.headers.map { ($0.lowercased(), $1) }) { $1 })
        }

        private func post(_ batch: ReplayBatch, _ options: SendOptions, to receiver: BatchReceiver) async throws
            -> BatchReceiver.Response
        {
            let after = options.after.map { [(DeliveryHeader.after, "\($0)")] } ?? []
            let headers = [(DeliveryHeader.stream, options.stream)] + after
            return try await receiver.receive(headers: headers, body: batch.jsonLines, from: .anybody) { entries in
                let sequences = entries.map(\.write.sequence)
                if let refused, sequences.contains(refused) { throw Refused() }
                seen.withLock { seen in applied.withLock { $0 += sequences.filter { seen.insert($0).inserted } } }
            }
        }
    }

    /// A region that responds at once up to a position, and then never.
    private final class StalledRegion: NegotiatingTarget {
        let stalled = Lock<[ReplayBatch]>([])
        private let through: UInt64

        init(after through: UInt64) { self.through = through }

        func probe() {}
        func send(_ batch: ReplayBatch) { Issue.record("The batch was sent without negotiation.") }

        func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
            guard batch.first > through else { return ReceiverFeatures(headers: ["holdfast-window": "4"]) }
            let isFirst = batch.first == through + 1
            stalled.withLock { $0.append(batch) }
            // The later batches succeed, which must not acknowledge the first one.
            if isFirst { await QueueSignal().wait(for: nil, after: 0) }
            try Task.checkCancellation()
            return ReceiverFeatures(headers: ["holdfast-window": "4"])
        }
    }

    /// A region that gives its only receipt for one batch, after a proxy has responded to the next one.
    private final class OvertakenRegion: NegotiatingTarget {
        private let first: UInt64
        private let overtaken = QueueSignal()

        init(receiptAt first: UInt64) { self.first = first }

        func probe() {}
        func send(_ batch: ReplayBatch) { Issue.record("The batch was sent without negotiation.") }

        func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
            if batch.first == first { await overtaken.wait(for: nil, after: 0) }
            if batch.first > first { overtaken.wakeAll() }
            guard batch.deliveries.receipts == nil else { throw RegionUnavailable("200", withoutReceiptFor: batch) }
            batch.response?.withLock { $0.hasReceipt = batch.first == first }
            return ReceiverFeatures(headers: ["holdfast-window": "4"])
        }
    }

    /// A clock at a twentieth of the real speed, so that a busy machine does not make responses late and close the window.
    private struct SlowTime: TimeSource {
        var wallMilliseconds: Int64 { SystemTime().wallMilliseconds }
        var elapsedMilliseconds: Int64 { SystemTime().elapsedMilliseconds / 20 }

        func sleep(milliseconds: Int64) async throws { try await SystemTime().sleep(milliseconds: milliseconds) }
    }

    private static let region: RegionID = "eu-west-1"
    private let deployment: Deployment
    private var controller: RegionFailoverController { deployment.controller }

    init() async throws { deployment = try await Deployment(source: SlowTime()) }

    private func run(
        _ writes: [OutstandingWrite],
        to target: any ReplayTarget,
        entries: UInt32,
        _ exhaustion: ReplaySettings.Exhaustion = .park,
        until isDone: (() async throws -> Bool)? = nil
    ) async throws {
        var settings = impatient
        (settings.batchEntriesMax, settings.attemptsMax, settings.exhaustion) = (entries, 1, exhaustion)
        try await controller.setReplaySettings(settings, for: Self.region)
        try await controller.append(writes, to: Self.region)
        let service = ReplayService(controller, sinks: [Self.region: target], graceMilliseconds: 0)
        let running = Task { try await service.run() }
        defer { running.cancel() }
        try await until { if let isDone { try await isDone() } else { try await queued() == 0 } }
        service.shutDown()
        try await running.value
    }

    private func queued() async throws -> UInt64 {
        try #require(try await controller.statistics().first { $0.region == Self.region }).entries
    }

    @Test(
        "every write is applied once and in order, through faults, restarts and a load balancer",
        arguments: Rounds.seeds(6, thorough: 300)
    )
    func faults(seed: UInt64) async throws {
        let region = Region(processes: 1 + Int(seed % 2), faultSeed: seed)
        try await run((1...1500).map { write($0) }, to: region, entries: 5 + UInt32(seed % 3) * 6)
        #expect(region.applied.withLock { $0 } == Array(1...1500))
        #expect(region.pipelined.withLock { $0 } > 0)
        await controller.close()
    }

    @Test("a refused write becomes the only dead letter", arguments: [10, 256] as [UInt32])
    func refusal(entries: UInt32) async throws {
        let region = Region(refusing: 1777)
        try await run((1...3000).map { write($0) }, to: region, entries: entries)
        #expect(region.applied.withLock { $0 } == (1...3000).filter { $0 != 1777 })
        #expect(try await controller.deadLetters(for: Self.region).map(\.position) == [1777])
        await controller.close()
    }

    @Test("no later write of a parked key is sent in a pipelined batch") func parkedKey() async throws {
        let writes = (1...1000).map { (number: UInt64) in
            OutstandingWrite(origin: "us-east-1", incarnation: 1, sequence: number, key: "k\(number % 200)", value: "v")
        }
        let region = Region(refusing: 5)
        try await run(writes, to: region, entries: 10, .parkKey)
        #expect(region.applied.withLock { $0 } == (1...1000).filter { $0 % 200 != 5 })
        #expect(region.pipelined.withLock { $0 } > 0)
        await controller.close()
    }

    @Test("only a contiguous prefix is acknowledged, and the window bounds the batches in flight")
    func prefix() async throws {
        let region = StalledRegion(after: 200)
        try await run((1...1000).map { write($0) }, to: region, entries: 10) {
            region.stalled.withLock { $0.count } >= 4
        }
        #expect(region.stalled.withLock { $0.map(\.first).sorted() } == [201, 211, 221, 231])
        #expect(try await queued() == 800)
        await controller.close()
    }

    @Test("the batches in flight behind a region's first receipt owe one too") func firstReceipt() async throws {
        try await run((1...1000).map { write($0) }, to: OvertakenRegion(receiptAt: 201), entries: 10) {
            try await queued() < 800
        }
        #expect(try await queued() == 790)
        await controller.close()
    }

    @Test("a read from any position returns the entries from there on") func readAhead() async throws {
        var next: UInt64 = 1
        for count: UInt64 in [1, 1, 38, 218, 3, 600, 1] {
            try await controller.append((next..<(next + count)).map { write($0) }, to: Self.region)
            next += count
        }
        for try await batch in controller.batches(for: Self.region, entriesMax: 40) {
            try await batch.acknowledge()
            break
        }
        for position in 1...next {
            let head = try await LocalQueues(controller).readHead(
                Self.region,
                from: position,
                entriesMax: 3,
                bytesMax: .max
            )
            #expect(head.entries.map(\.write.sequence) == Array((max(position, 41)..<next).prefix(3)))
        }
        await controller.close()
    }
}
