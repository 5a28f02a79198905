import Holdfast
import HoldfastTesting

/// Regions that write under a lease, queue each write for the others, and receive theirs.
final class QueueWorkload: Workload, @unchecked Sendable {
    private(set) var lastWriteAt: Int64 = 0
    private let cluster: Cluster
    private let plan: Plan
    private let services: [Service]
    private let consumer: any Consumer
    private let expiry: ExpiryCheck?
    private var isWriting = true
    private var writers: [Task<Void, Never>] = []

    var regions: [any Region] { services }

    init(_ ids: [RegionID], _ cluster: Cluster, _ plan: Plan) {
        self.cluster = cluster
        self.plan = plan
        services = ids.map { Service($0, cluster) }
        let movesPositions = plan.faults.contains { $0.undoesWrites || $0 == .logGoesBack }
        consumer = movesPositions ? SlowConsumer(cluster) : PullConsumer(cluster)
        expiry = plan.hasLimits ? ExpiryCheck(cluster) : nil
    }

    func start() async throws {
        if plan.hasLimits {
            let limited = choose(services).id
            try await services[0].client.call { try await $0.setLimits(QueueLimits(entriesMax: 20), for: limited) }
        }
        try await expiry?.start()
        consumer.start()
        for service in services {
            let client = service.client
            let keeper = LeadKeeper(
                region: service.id,
                logger: report.logger(for: client.endpoint),
                ask: { request in try await client.call { try await $0.deployment.lease(request) } },
                isDrained: { !service.isAppending }
            )
            Task { try await keeper.run() }
            writers.append(Task { await write(in: service, keeper) })
            // This writer only commits, so that the lease is in use even while appends fail.
            Task { while await pause(1...1000) { try? await keeper.write { await commit(in: service, epoch: $0) } } }
        }
    }

    private func write(in service: Service, _ keeper: LeadKeeper) async {
        while await pause(1...plan.pauseMilliseconds), isWriting {
            let epoch = try? await keeper.write(waitMilliseconds: 1000) { epoch in
                await commit(in: service, epoch: epoch)
                service.isAppending = true
                return epoch
            }
            if let epoch { await append(from: service, epoch: epoch) }
            service.isAppending = false
        }
    }

    /// Stands for a transaction in the region's database, which no later primary may overtake.
    private func commit(in service: Service, epoch: UInt64) async {
        for _ in 0..<2 {
            // A restore raises the epoch without replacing the primary, so only the other regions' epochs count.
            let newestEpoch = services.filter { $0 !== service }.map(\.newestEpoch).max() ?? 0
            if epoch <= newestEpoch, !cluster.excuses.allowsTwoWriters {
                report.fail("Two writers: \(service.id) writes in epoch \(epoch), after a write in \(newestEpoch).")
            }
            service.newestEpoch = max(service.newestEpoch, epoch)
            await pause(0...100)
        }
    }

    /// Repeats an append until it is acknowledged, or refused because the primary has changed.
    private func append(from service: Service, epoch: UInt64) async {
        let write = service.nextWrite()
        let others = services.filter { $0 !== service }
        for other in others { other.inbox.willAppend(write) }
        while true {
            do {
                let start = now
                _ = try await service.client.call { try await $0.append([write], to: others.map(\.id), ifEpoch: epoch) }
                for other in others { other.inbox.didAppend(write, since: start) }
                lastWriteAt = now
                return await repeatAppend(of: write, from: service, to: others, epoch: epoch)
            } catch {
                let code = (error as? HoldfastError)?.code
                if code == .staleEpoch { return }
                if code == .full { report.count(.fullQueue) }
                await pause(50...200)
            }
        }
    }

    /// Sends an acknowledged write again, as redundant senders do.
    private func repeatAppend(of write: OutstandingWrite, from service: Service, to others: [Service], epoch: UInt64)
        async
    {
        for _ in 0..<Int.random(in: 0...3) {
            _ = try? await service.client.call { try await $0.append([write], to: others.map(\.id), ifEpoch: epoch) }
        }
    }

    func stop() async {
        isWriting = false
        for writer in writers { await writer.value }
        await consumer.stop()
        await expiry?.stop()
    }

    func checkEnd(stores paths: [String]) throws {
        for path in paths { try (consumer as? PullConsumer)?.check(storeAt: path) }
    }
}

/// One region's service.
private final class Service: Region, @unchecked Sendable {
    let id: RegionID
    let client: Client
    let inbox: Inbox
    var receiverFault: ReceiverFault?
    var isAppending = false
    /// The highest epoch in which this region has written.
    var newestEpoch: UInt64 = 0
    private var sequence: UInt64 = 0

    init(_ id: RegionID, _ cluster: Cluster) {
        self.id = id
        client = Client("\(id)", of: cluster)
        inbox = Inbox(id, cluster)
    }

    var waitingSince: Int64? { inbox.waitingSince }

    func nextWrite() -> OutstandingWrite {
        sequence += 1
        return OutstandingWrite(origin: id, incarnation: 1, sequence: sequence, key: "\(id)", value: "\(sequence)")
    }

    func receive(_ batch: ReplayBatch) { inbox.receive(batch.entries) }
    func receive(logMessage: [UInt8]) -> [UInt8] { report.fail("\(id) has received a write-ahead log.") }
}
