import Holdfast
import HoldfastTesting

/// Regions that write under a lease, queue each write for the others, and receive theirs.
final class QueueWorkload: Workload, @unchecked Sendable {
    private(set) var lastWriteAt: Int64 = 0
    private let cluster: Cluster
    private let plan: Plan
    private let services: [Service]
    private let consumer: PullConsumer
    private let expiry: ExpiryCheck?
    private var newestEpoch: UInt64 = 0
    private var isWriting = true
    private var writers: [Task<Void, Never>] = []

    var regions: [any Region] { services }

    init(_ ids: [RegionID], _ cluster: Cluster, _ plan: Plan) {
        self.cluster = cluster
        self.plan = plan
        services = ids.map { Service($0, Client("\($0)", of: cluster)) }
        consumer = PullConsumer(cluster)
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
                waitsForBacklog: true,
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
            if epoch < newestEpoch, !cluster.excuses.allowsTwoWriters {
                report.fail("Two writers: \(service.id) writes in epoch \(epoch), after a write in \(newestEpoch).")
            }
            newestEpoch = max(newestEpoch, epoch)
            await pause(0...100)
        }
    }

    /// Repeats an append until it is acknowledged, or refused because the primary has changed.
    private func append(from service: Service, epoch: UInt64) async {
        let write = service.nextWrite()
        let others = services.filter { $0 !== service }
        while true {
            do {
                _ = try await service.client.call { try await $0.append([write], to: others.map(\.id), ifEpoch: epoch) }
                for other in others { other.expect(write) }
                lastWriteAt = now
                return
            } catch {
                let code = (error as? HoldfastError)?.code
                if code == .staleEpoch { return }
                if code == .full { report.count(.fullQueue) }
                await pause(50...200)
            }
        }
    }

    func stop() async {
        isWriting = false
        for writer in writers { await writer.value }
        await consumer.stop()
        await expiry?.stop()
    }

    func checkEnd(stores paths: [String]) throws { for path in paths { try consumer.check(storeAt: path) } }
}

/// One region's service.
///
/// Its receiver deduplicates, because delivery is at least once.
private final class Service: Region, @unchecked Sendable {
    let id: RegionID
    let client: Client
    var receiverFault: ReceiverFault?
    var isAppending = false
    private var sequence: UInt64 = 0
    /// When each write that has not arrived yet was acknowledged.
    private var awaited: [WriteIdentity: Int64] = [:]
    private var positions: [WriteIdentity: UInt64] = [:]
    private var lastPosition: UInt64?
    private var lastSequences: [RegionID: UInt64] = [:]

    init(_ id: RegionID, _ client: Client) {
        self.id = id
        self.client = client
    }

    var waitingSince: Int64? { awaited.values.min() }

    private static func write(from origin: RegionID, _ sequence: UInt64) -> OutstandingWrite {
        OutstandingWrite(origin: origin, incarnation: 1, sequence: sequence, key: "\(origin)", value: "\(sequence)")
    }

    func nextWrite() -> OutstandingWrite {
        sequence += 1
        return Self.write(from: id, sequence)
    }

    func expect(_ write: OutstandingWrite) { if positions[write.identity] == nil { awaited[write.identity] = now } }

    func receive(_ batch: ReplayBatch) {
        for entry in batch.entries {
            let (write, name) = (entry.write, "write \(entry.write.sequence) of \(entry.write.origin)")
            if let position = positions[write.identity] {
                if position != entry.position { report.fail("Queued twice: \(id) has received \(name) again.") }
                report.count(.repeatedBatch)
                continue
            }
            let expected = Self.write(from: write.origin, write.sequence)
            if write.key != expected.key || write.value != expected.value { report.fail("Changed: \(name).") }
            if entry.position != lastPosition.map({ $0 + 1 }) ?? entry.position {
                report.fail("Lost: \(id) has received position \(entry.position) after \(lastPosition ?? 0).")
            }
            if write.sequence < lastSequences[write.origin, default: 0] { report.fail("Out of order: \(name).") }
            positions[write.identity] = entry.position
            lastPosition = entry.position
            lastSequences[write.origin] = write.sequence
            awaited[write.identity] = nil
        }
    }

    func receive(logMessage: [UInt8]) -> [UInt8] { report.fail("\(id) has received a write-ahead log.") }
}
