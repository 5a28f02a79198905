import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastReceiver

@Suite("Who may lead with the default settings", .throttled) struct WhoMayLeadTests {
    typealias Kind = EitherController.Kind

    private func failOver(_ deployment: EitherController, to successor: RegionID? = nil, force: Bool = false)
        async throws
    {
        let command = FailoverCommand.failover(of: "us", to: successor, force: force, ifEpoch: nil)
        try await deployment.target.commit(command)
    }

    @Test("a region with a mark or a dead letter is promoted only by force", arguments: Kind.allCases)
    func incomplete(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        try await deployment.controller.markResync("eu")
        try await deployment.append(1...1, to: "ap")
        try await deployment.parkHead(of: "ap")
        #expect(try await deployment.target.failoverPlan().successor == nil)
        let none = await #expect(throws: HoldfastError.self) { try await failOver(deployment) }
        #expect(none?.code == .noSecondaryAvailable && none?.message.contains("clear-resync") == true)
        for (region, remedy) in [("eu", "clear-resync"), ("ap", "dlq retry")] as [(RegionID, String)] {
            let commands: [FailoverCommand] = [
                .replacePrimary("us", with: region, force: false, ifEpoch: nil), .switchover(region, ifEpoch: nil),
                .closing(.failover(of: "us", .failover(to: region, force: false), ifEpoch: nil)),
                .closing(.handover(to: region, withinMilliseconds: 1000, ifEpoch: nil)),
            ]
            for command in commands {
                let refusal = await #expect(throws: HoldfastError.self) { try await deployment.target.commit(command) }
                #expect(refusal?.region == region && refusal?.message.contains(remedy) == true, "\(command)")
            }
        }
        try await failOver(deployment, to: "ap", force: true)
        #expect(deployment.primary == "ap")
        await deployment.close()
    }

    @Test("an added region is marked once any queue has accepted a write, even a removed one", arguments: Kind.allCases)
    func added(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        func configure(_ regions: [RegionID]) async throws {
            let configuration = FailoverConfiguration(local: "us", regions: regions)
            try await deployment.controller.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        try await configure(["us", "eu", "sa"])
        #expect(try await !deployment.queue(of: "sa").needsResync)
        try await deployment.append(1...1, to: "eu")
        try await deployment.deliver(to: "eu", through: 1)
        try await configure(["us", "sa"])
        try await configure(["us", "sa", "ap"])
        #expect(try await deployment.target.store.statistics().filter(\.needsResync).map(\.region) == ["ap"])
        await deployment.close()
    }

    @Test("a failover waits for a lease that was granted without a configured duration", arguments: Kind.allCases)
    func granted(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        #expect(try await deployment.lease("us").validMilliseconds == 1000)
        let failover = Task { [controller = deployment.controller] in
            try await controller.demoteAndPromote("us", ifEpoch: 1)
        }
        try await until { deployment.target.machine?.leases.closing != nil }
        #expect(try await deployment.lease("us").validMilliseconds == 0)
        try await deployment.pass(seconds: 1)
        #expect(deployment.primary == "us")
        try await deployment.pass(seconds: 1)
        #expect(try await failover.value.promoted == "eu")
        await deployment.close()
    }

    @Test("of two failovers that expect the same epoch, the earlier fails once it has ended", arguments: Kind.allCases)
    func concurrent(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        _ = try await deployment.lease("us")
        var failovers: [Task<Promotion, any Error>] = []
        for successor in ["eu", "ap"] as [RegionID] {
            failovers.append(
                Task { [controller = deployment.controller] in
                    try await controller.demoteAndPromote("us", to: successor, force: false, ifEpoch: 1)
                }
            )
            try await until { deployment.target.machine?.leases.closing?.successor == successor }
        }
        _ = try await deployment.lease("us")
        try await deployment.pass(seconds: 2)
        #expect(try await failovers[1].value.promoted == "ap")
        #expect(await #expect(throws: HoldfastError.self) { try await failovers[0].value }?.code == .staleEpoch)
        await deployment.close()
    }

    @Test("a failover waits for the backlog unless the successor takes leases", arguments: [false, true])
    func successorWithoutKeeper(asks: Bool) async throws {
        let deployment = try await EitherController(.local)
        for region in (asks ? ["us", "eu"] : ["us"]) as [RegionID] { _ = try await deployment.lease(region) }
        try await deployment.append(1...1, to: "eu")
        let replay = deployment.target.store.batches(for: "eu", entriesMax: 1, bytesMax: 1000) {
            Timestamp(milliseconds: 0)
        }
        var batches = replay.makeAsyncIterator()
        #expect(try await batches.next() != nil)
        try await deployment.target.commit(.closing(.failover(of: "us", .failover(to: "eu", force: false), ifEpoch: 1)))
        try await deployment.pass(seconds: 4)
        #expect(deployment.primary == (asks ? "eu" : "us"))
        try await deployment.deliver(to: "eu", through: 1)
        try await deployment.pass(seconds: 1)
        #expect(deployment.primary == "eu")
        withExtendedLifetime(batches) {}
        await deployment.close()
    }

    @Test(
        "before the successor's first request, a rejected write stays in its backlog only if there were leases",
        arguments: Kind.allCases,
        [false, true]
    )
    func expectedKeeper(kind: Kind, hadLease: Bool) async throws {
        let deployment = try await EitherController(kind)
        if hadLease { try await deployment.target.commit(.recordKeeper("us")) }
        try await deployment.append(1...1, to: "eu")
        try await deployment.target.commit(.closing(.failover(of: "us", .failover(to: "eu", force: false), ifEpoch: 1)))
        try await deployment.target.commit(.closing(.finish(1)))
        #expect(deployment.primary == "eu")
        try await deployment.parkHead(of: "eu")
        #expect(try await deployment.queue(of: "eu").dead == (hadLease ? 0 : 1))
        #expect(try await deployment.target.health().backlog == (hadLease ? 1 : nil))
        await deployment.close()
    }

    @Test("a switchover needs a confirmation only if a keeper asks during it", arguments: Kind.allCases, [false, true])
    func confirmation(kind: Kind, asks: Bool) async throws {
        let deployment = try await EitherController(kind)
        _ = try await deployment.lease("us")
        try await deployment.target.commit(.closing(.handover(to: "eu", withinMilliseconds: 5000, ifEpoch: nil)))
        if asks { _ = try await deployment.lease("us") }
        _ = try? await deployment.target.commit(.closing(.finish(1)))
        #expect(deployment.primary == (asks ? "us" : "eu"))
        await deployment.close()
    }

    @Test("a switchover waits for an outbox whose keeper has stalled, in its epoch", arguments: Kind.allCases)
    func stalledOutbox(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        _ = try await deployment.lease("us")
        try await deployment.relay([Replicas.write(1)], from: "us")
        try await deployment.deliver(to: "eu", through: 1)
        try await deployment.target.commit(.closing(.handover(to: "eu", withinMilliseconds: 5000, ifEpoch: nil)))
        await #expect(throws: HoldfastError.self) { try await deployment.target.commit(.closing(.finish(1))) }
        try await deployment.target.flushToFiles()
        let stored = try await deployment.target.store.read { (view) throws(HoldfastError) in try view.machine() }
        #expect(stored.leases.hasOutbox)
        for stage in [Closing.Stage.asking, .confirmed] {
            try await deployment.target.commit(.closing(.advance(1, to: stage)))
        }
        try await deployment.target.commit(.closing(.finish(1)))
        #expect(deployment.primary == "eu" && deployment.target.machine?.leases.hasOutbox == false)
        await deployment.close()
    }

    @Test("a new primary gets no lease until the writes from before its promotion have left", arguments: Kind.allCases)
    func backlog(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        try await deployment.append(1...3, to: "eu")
        try await failOver(deployment, to: "eu")
        // These have the time of the promotion, but are no part of the backlog.
        try await deployment.append(4...5, to: "eu")
        try await deployment.deliver(to: "eu", through: 1)
        let refusal = try await deployment.lease("eu")
        #expect(refusal.validMilliseconds == 0 && refusal.backlog == 2)
        #expect(try await deployment.target.health().backlog == 2)
        #expect(try await deployment.lease("eu", waitsForBacklog: false).validMilliseconds == 1000)
        #expect(try await deployment.target.health().backlog == nil)
        #expect(try await deployment.lease("eu").validMilliseconds == 0)
        try await deployment.deliver(to: "eu", through: 3)
        let grant = try await deployment.lease("eu")
        #expect(grant.validMilliseconds == 1000 && grant.backlog == nil)
        await deployment.close()
    }

    @Test(
        "a replay parks no write of the backlog if the primary takes leases",
        arguments: Kind.allCases,
        [false, true]
    )
    func rejectedBacklog(kind: Kind, asks: Bool) async throws {
        let deployment = try await EitherController(kind)
        try await deployment.append(1...1, to: "eu")
        try await failOver(deployment, to: "eu")
        if asks { _ = try await deployment.lease("eu") }
        try await deployment.parkHead(of: "eu")
        #expect(try await deployment.queue(of: "eu").dead == (asks ? 0 : 1))
        await deployment.close()
    }

    @Test("a stalled write's append is refused after a failover, but not one after the write", arguments: Kind.allCases)
    func stalled(kind: Kind) async throws {
        let deployment = try await EitherController(kind) { $0.leaseMilliseconds = 600_000 }
        let keeper = LeadKeeper(deployment.controller, region: "us")
        let renewing = Task { try await keeper.run() }
        let ended = QueueSignal()
        let outliving = try await keeper.write(waitMilliseconds: .max) { _ in
            try await deployment.append(1...1, to: "ap")
            try await deployment.target.commit(
                .closing(.failover(of: "us", .failover(to: nil, force: false), ifEpoch: 1))
            )
            try await deployment.controller.demoteAndPromote("us", primaryIsOff: 1)
            let refusal = await #expect(throws: HoldfastError.self) { try await deployment.append(2...2, to: "ap") }
            #expect(refusal?.code == .staleEpoch)
            return Task { [target = deployment.target] in
                await ended.wait(for: nil, after: 0)
                let writes = AppendWrites.known([Replicas.write(3)])
                return try await target.append(writes, to: ["ap"], ifEpoch: nil, waitMilliseconds: 0, as: nil)
            }
        }
        ended.end()
        #expect(try await outliving.value.map(\.positions) == [2..<3])
        renewing.cancel()
        await deployment.close()
    }

    @Test("late writes are set aside once, except for retries and those with a version", arguments: Kind.allCases)
    func late(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        var writes = (1...4).map { Replicas.write($0) }
        for index in writes.indices { writes[index].clock = [] }
        writes[2].clock = [7]
        writes[3].clock = try RequestTable.clock(of: "no version")
        func relay(_ count: Int) async throws -> [AppendReceipt] {
            try await deployment.relay(Array(writes.prefix(count)), from: "us")
        }
        _ = try await relay(1)
        try await failOver(deployment, to: "eu")
        _ = try await relay(1)
        #expect(try await !deployment.queue(of: "us").needsResync)

        // A refusal by either queue must leave the other unchanged.
        for region in ["us", "ap"] as [RegionID] {
            try await deployment.target.commit(.setLimits(region, QueueLimits(entriesMax: 1)))
            await #expect(throws: HoldfastError.self) { try await relay(4) }
            #expect(try await deployment.target.store.statistics().map { $0.entries + $0.dead } == [1, 1, 0])
            try await deployment.target.commit(.setLimits(region, .unlimited))
        }
        #expect(try await relay(4).map(\.duplicates) == [[0], [0]])
        #expect(try await relay(4).map(\.duplicates) == [[0, 2], [0, 2]])
        let queues = try await deployment.target.store.statistics()
        #expect(queues.map(\.entries) == [2, 2, 0] && queues.map(\.dead) == [0, 0, 2])
        #expect(queues.map(\.needsResync) == [false, false, true])
        #expect(try await deployment.target.store.read { $0.superblock.outbox?.late["us"]?.count } == 3)
        try await deployment.target.flushToFiles()
        #expect(try StoreCheck.run(StoreReader.open(deployment.target.store.path), .full).findings.map(\.message) == [])
        await deployment.close()
    }

    /// A clock that records the duration of each sleep, once its end is fixed.
    private struct RecordingTime: TimeSource {
        let elapsed = Lock<Int64>(0)
        let sleeps = Lock<[Int64]>([])

        var wallMilliseconds: Int64 { elapsedMilliseconds }
        var elapsedMilliseconds: Int64 { elapsed.withLock { $0 } }

        func advance(milliseconds: Int64) { elapsed.withLock { $0 += milliseconds } }

        func sleep(milliseconds: Int64) async throws {
            let end = elapsedMilliseconds + milliseconds
            sleeps.withLock { $0.append(milliseconds) }
            while elapsedMilliseconds < end { try await Task.sleep(for: .milliseconds(1)) }
        }
    }

    @Test("one lost renewal is repeated while the keeper may still write") func lostRenewal() async throws {
        let time = RecordingTime()
        let requests = Lock(0)
        let keeper = LeadKeeper(region: "us", time: time, logger: .silent) { _ in
            let number = requests.withLock { count in
                count += 1
                return count
            }
            if number == 2 { try await Task.sleep(for: .seconds(86_400)) }
            let lead = Lead(region: "us", epoch: 1)
            return Lease(lead: lead, validMilliseconds: 8000, againMilliseconds: 900, closing: nil, asksDrained: false)
        }
        let renewing = Task { try await keeper.run() }
        // The keeper's sleeps are the renewal interval, and then the timeout of the lost request.
        for (count, milliseconds) in [(1, 900), (2, 1550)] as [(Int, Int64)] {
            try await until { requests.withLock { $0 } == count && time.sleeps.withLock { $0.contains(milliseconds) } }
            time.advance(milliseconds: milliseconds)
        }
        try await until { requests.withLock { $0 } >= 3 }
        time.advance(milliseconds: 1600)
        try await until { keeper.status.isHeld }
        #expect(keeper.status.failure == nil)
        renewing.cancel()
    }
}
