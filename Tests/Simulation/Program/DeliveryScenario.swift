import Holdfast

/// One run in which a region receives transactions of several writes, and is sometimes restored from a backup.
///
/// The region never shows half of a transaction. It is marked if it lacks a write, and only if a restore has lost one.
final class DeliveryScenario: @unchecked Sendable {
    private static let region: RegionID = "eu"

    private let plan: Plan
    private let cluster: Cluster
    private let client: Client
    private let bank = Bank()
    private var sequence: UInt64 = 0
    private var transactions: UInt64 = 0

    init(_ plan: Plan) throws {
        self.plan = plan
        cluster = try Cluster(plan, FailoverConfiguration(local: "us", regions: ["us", Self.region]))
        client = Client("writer", of: cluster)
        cluster.otherTargets[Self.region] = bank
    }

    func run() async throws {
        report.note("\(plan.setup), \(plan.members) members, transactions and restores of a region")
        for member in cluster.members { cluster.start(member) }
        _ = await client.retrying { [configuration = cluster.configuration] in
            try await $0.deployment.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        while cluster.members.contains(where: { $0.controller?.target.machine == nil }) { await pause(1000) }
        for _ in 0..<3 * plan.rounds { try await playRound() }
    }

    private func playRound() async throws {
        let crash = Task { [cluster] in
            await pause(0...10_000)
            guard Bool.random(), let leader = cluster.members.first(where: \.isLeading) else { return }
            try leader.kill(losingPower: .random())
            await pause(0...15_000)
            cluster.start(leader)
        }
        var (backup, hasLost) = (bank.data, false)
        for _ in 0..<4 {
            bank.failurePercent = choose([0, 0, 30, 100])
            await appendTransactions()
            if Bool.random() { backup = bank.data }
            await pause(0...5000)
            guard choose([true, false, false, false, false]) else { continue }
            hasLost = hasLost || bank.data.writes != backup.writes
            bank.data = backup
        }
        bank.failurePercent = 0
        try await crash.value
        try await check(hasLost: hasLost)
    }

    /// Appends from several tasks at once, so that replicas combine their calls.
    private func appendTransactions() async {
        let tasks = (0..<choose([1, 3, 40])).map { _ in
            let count = UInt64.random(in: 1...7)
            transactions += 1
            let writes = (sequence + 1...sequence + count).map {
                OutstandingWrite(origin: "us", incarnation: 1, sequence: $0, key: "\(transactions)", value: "\(count)")
            }
            sequence += count
            return Task { _ = await client.retrying { try await $0.append(writes, to: [Self.region]) } }
        }
        for task in tasks { await task.value }
    }

    private func check(hasLost: Bool) async throws {
        let began = now
        while await queue()?.entries != 0 {
            if now - began > 600_000 { report.fail("The queue is not delivered.") }
            await pause(1000)
        }
        // An idle region is asked by the next probe.
        await pause(cluster.configuration.suspectAfterMilliseconds)
        guard let isMarked = await queue()?.needsResync else { report.fail("There is no leader.") }
        let lacking = Int(sequence) - bank.data.writes.count
        if lacking > 0, !isMarked { report.fail("The region lacks \(lacking) writes, and is not marked.") }
        guard isMarked else { return }
        if !hasLost { report.fail("The region is marked, although no restore has lost a write.") }
        report.count(.restoredRegion)
        // A copy of the primary's data has all writes, but not the identities that this region had recorded.
        bank.data = Bank.Data(writes: Set(1...sequence))
        _ = await client.retrying { try await $0.deployment.clearResync(Self.region) }
        await pause(cluster.configuration.suspectAfterMilliseconds)
        if await queue()?.needsResync != false { report.fail("The mark has returned after the resync.") }
    }

    private func queue() async -> QueueStatistics? {
        try? await cluster.members.first(where: \.isLeading)?.controller?.target.store.statistics(of: Self.region)
    }
}

/// A region that commits each batch in one transaction; each write has the size of its transaction as its value.
private final class Bank: NegotiatingTarget, @unchecked Sendable {
    struct Data {
        var writes: Set<UInt64> = []
        var applied: Set<WriteIdentity> = []
    }

    var data = Data()
    var failurePercent = 0

    func send(_ batch: ReplayBatch) async throws {
        if try await probe(naming: batch.confirmed).isMissing { batch.reportMissing() }
        for (key, writes) in Dictionary(grouping: batch.entries.map(\.write), by: \.keyText) {
            if "\(writes.count)" != writes[0].valueText { report.fail("A batch has half of transaction \(key).") }
        }
        data.writes.formUnion(batch.entries.map(\.write.sequence))
        data.applied.formUnion(batch.entries.map(\.write.identity))
        if Int.random(in: 0..<300) < failurePercent { throw RegionUnavailable("the response was lost") }
    }

    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
        try await send(batch)
        return ReceiverFeatures()
    }

    func probe() async throws { _ = try await probe(naming: nil) }

    func probe(naming confirmed: WriteIdentity?) async throws -> ProbeResponse {
        guard await pause(0...50) else { throw CancellationError() }
        guard Int.random(in: 0..<100) >= failurePercent else {
            var failure = RegionUnavailable("status 503", isUnreachable: .random())
            failure.mayBeLimit = !failure.isUnreachable
            throw choose(
                [failure, RegionUnavailable("connection reset"), BatchRejected("500", summary: "500")] as [any Error]
            )
        }
        return ProbeResponse(isMissing: confirmed.map { !data.applied.contains($0) } ?? false)
    }
}
