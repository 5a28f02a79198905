import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("A controller or an outbox that has lost data", .throttled) struct LostDataTests {
    typealias Kind = EitherController.Kind

    private func marked(_ deployment: EitherController) async throws -> [RegionID] {
        try await deployment.target.store.statistics().filter(\.needsResync).map(\.region)
    }

    @Test("a later epoch of a keeper stops all leases until the primary is named", arguments: Kind.allCases)
    func epochSeen(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        func ask(_ region: RegionID, seen: UInt64) async throws -> Lease {
            try await deployment.controller.lease(LeaseRequest(region: region, process: 1, epochSeen: seen))
        }
        try await deployment.append(1...2, to: "us")
        #expect(try await ask("us", seen: 1).validMilliseconds > 0)
        #expect(try await marked(deployment) == [])
        #expect(await code { try await ask("eu", seen: .max) } == .invalidConfiguration)

        #expect(try await ask("eu", seen: 3).lead.epoch == 4)
        #expect(try await ask("us", seen: 4).validMilliseconds == 0)
        #expect(try await marked(deployment) == ["ap", "eu", "us"])
        #expect(await code { try await deployment.relay([Replicas.write(9)], from: "eu") } == .notLeader)

        // The queue of the region that is named becomes its backlog.
        try await deployment.controller.clearResync("us")
        #expect(try await ask("us", seen: 4).backlog == 2)
        try await deployment.deliver(to: "us", through: 2)
        #expect(try await ask("us", seen: 4).validMilliseconds > 0)
        #expect(try await marked(deployment) == ["ap", "eu"])
        await deployment.close()
    }

    @Test("a named primary waits for the lease that an outdated store has granted", arguments: Kind.allCases)
    func outdatedLease(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        func ask(_ region: RegionID, seen: UInt64) async throws -> Int64 {
            try await deployment.controller.lease(LeaseRequest(region: region, process: 1, epochSeen: seen))
                .validMilliseconds
        }
        let outdated = try await ask("us", seen: 1)
        #expect(try await ask("eu", seen: 2) == 0)
        try await deployment.controller.clearResync("eu")
        #expect(try await ask("eu", seen: 3) == 0)
        deployment.time.elapsed.withLock { $0 += outdated }
        #expect(try await ask("eu", seen: 4) > 0)
        await deployment.close()
    }

    @Test("a keeper rejects a lease below its highest epoch, even if the transport drops that") func keeper()
        async throws
    {
        let epochs = Lock<[UInt64?]>([])
        let keeper = LeadKeeper(region: "us", logger: .silent) { request in
            let isFirst = epochs.withLock { epochs in
                epochs.append(request.epochSeen)
                return epochs.count == 1
            }
            return Lease(
                lead: isFirst ? Lead(region: "eu", epoch: 2) : Lead(region: "us", epoch: 1),
                validMilliseconds: isFirst ? 0 : 3_600_000,
                againMilliseconds: 1,
                closing: nil,
                asksDrained: false
            )
        }
        let running = Task { try await keeper.run() }
        defer { running.cancel() }
        try await until { epochs.withLock { $0.count > 2 } }
        #expect(epochs.withLock { $0.prefix(3) } == [nil, 2, 2])
        #expect(await code { try await keeper.write { _ in } } == .notLeader)
    }

    @Test("an outbox with another nonce marks its region, unlike another shard", arguments: Kind.allCases)
    func outbox(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        func ask(cluster: UInt64 = 1, nonce: UInt64) async -> HoldfastError.Code? {
            let request = LeaseRequest(region: "us", process: 1, outbox: OutboxIdentity(cluster: cluster, nonce: nonce))
            return await code { try await deployment.controller.lease(request) }
        }
        #expect(await [ask(nonce: 1), ask(nonce: 1), ask(cluster: 2, nonce: 5)] == [nil, nil, nil])
        #expect(try await marked(deployment) == [])
        #expect(await [ask(nonce: 2), ask(nonce: 2)] == [.needsResync, .needsResync])
        #expect(try await marked(deployment) == ["us"])
        try await deployment.controller.clearResync("us")
        #expect(await [ask(nonce: 2), ask(nonce: 1)] == [nil, .needsResync])
        // The halves of a split shard have the same name.
        try await deployment.controller.clearResync("us", force: true)
        for force in [true, false] { try await deployment.controller.clearResync("us", force: force) }
        #expect(await [ask(nonce: 1), ask(nonce: 2), ask(nonce: 3)] == [nil, nil, .needsResync])
        await deployment.close()
    }

    @Test("a mark is cleared only after the entries before its hole have left", arguments: Kind.allCases)
    func hole(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        let controller = deployment.controller
        for region in ["eu", "ap"] as [RegionID] {
            try await deployment.append(1...3, to: region)
            try await controller.markResync(region)
            try await deployment.append(4...5, to: region)
        }
        try await deployment.deliver(to: "eu", through: 2)
        #expect(await code { try await controller.clearResync("eu") } == .replayPending)
        try await deployment.deliver(to: "eu", through: 3)
        try await controller.clearResync("eu")
        try await controller.clearResync("ap", force: true)
        #expect(try await marked(deployment) == [])

        // A limit drops the oldest entries, so all that remain are newer than the hole.
        try await deployment.target.commit(.setLimits("ap", QueueLimits(entriesMax: 2, overflow: .dropOldest)))
        try await deployment.append(6...6, to: "ap")
        #expect(try await controller.clearResync("ap").count == 1)
        await deployment.close()
    }

    @Test("a counter that starts again or passes its old end is refused after the delivery", arguments: Kind.allCases)
    func reusedIdentity(kind: Kind) async throws {
        let deployment = try await EitherController(kind)
        func append(_ sequences: ClosedRange<UInt64>, bytes: Int) async -> HoldfastError.Code? {
            let writes = AppendWrites.known(sequences.map { Replicas.write($0, bytes) })
            return await code {
                try await deployment.target.append(writes, to: ["eu"], ifEpoch: nil, waitMilliseconds: 0, as: nil)
            }
        }
        for sequences in [2...300, 1...1, 302...302, 301...301] as [ClosedRange<UInt64>] {
            #expect(await append(sequences, bytes: 20) == nil)
        }
        try await deployment.deliver(to: "eu", through: 302)
        for sequences in [1...1, 1...20, 302...302, 290...310] as [ClosedRange<UInt64>] {
            #expect(await append(sequences, bytes: 21) == .identityConflict, "\(sequences)")
        }
        #expect(await append(1...302, bytes: 20) == nil)
        #expect(try await deployment.queue(of: "eu").entries == 0)
        await deployment.close()
    }

    @Test("a replica stops instead of installing a snapshot if the log has lost its report", arguments: [false, true])
    func restoredLog(isRestored: Bool) async throws {
        let log = MemoryLog()
        let replicas = try await Replicas(log, count: 2)
        let controller = ReplicatedController(replicas.replicas[0])
        func report(_ name: String, after index: UInt64) async throws -> MemberReport? {
            try await log.members().first { $0.member == name && $0.syncedIndex > index }
        }
        try await controller.configure(Replicas.configuration)
        try await until { try await report("r1", after: 0) != nil }
        let older = try #require(try await report("r1", after: 0))
        try await controller.append([Replicas.write(1)], to: "eu")
        try await until { try await report("r1", after: older.syncedIndex) != nil }
        await replicas.stop("r1")

        for sequence in 2...4 as ClosedRange<UInt64> {
            try await controller.append([Replicas.write(sequence)], to: "eu")
        }
        try await log.trim(through: try await log.barrier() - 1)
        if isRestored { try await log.report(older) }
        let returned = try await replicas.start("r1")
        try await until { returned.stateMachine.failure != nil || replicas.transport.fetched > 0 }
        #expect(returned.stateMachine.failure?.code == (isRestored ? .logWentBack : nil))
        await replicas.stopAll()
    }
}
