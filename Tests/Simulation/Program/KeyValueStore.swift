import Holdfast
import RaftApply

/// An application that keeps its own map in the plugs' log, and whose entries queue each change for other regions.
///
/// After each round, every region without a resync mark must have the same keys and values as the application.
final class KeyValueStore: @unchecked Sendable {
    /// One of the application's own entries.
    struct Change {
        let writes: [NewWrite]
        let regions: [RegionID]
        let time: Timestamp
    }

    /// For each region, the part of the application's map that it must have.
    typealias Dataset = [RegionID: [[UInt8]: [UInt8]]]

    /// A region that reads its queue, and deduplicates by identity.
    private final class Mirror: @unchecked Sendable {
        let region: RegionID
        var map: [[UInt8]: [UInt8]] = [:]
        /// Whether an origin's sequence has skipped a number, or gone back, in this round.
        var hasGap = false
        var lastSequences: [RegionID: UInt64] = [:]
        private var received: [WriteIdentity: OutstandingWrite] = [:]

        init(_ region: RegionID) { self.region = region }

        func receive(_ write: OutstandingWrite) {
            if let earlier = received.updateValue(write, forKey: write.identity) {
                if earlier != write { report.fail("Lost: \(region) has received two writes as \(write.identity).") }
                return
            }
            if let last = lastSequences.updateValue(write.sequence, forKey: write.origin), write.sequence != last + 1 {
                hasGap = true
            }
            map[write.key] = write.kind == .put ? write.value : nil
        }
    }

    /// Only a restore may mark this region.
    private static let exact: RegionID = "exact"
    /// This region also gets oversized writes, and its queue may drop entries.
    private static let lossy: RegionID = "lossy"
    static let regions = [exact, lossy]

    /// The result of all committed entries.
    var dataset: Dataset = [:]
    private let cluster: Cluster
    private let client: Client
    private let mirrors = regions.map(Mirror.init)
    private var tasks: [Task<Void, Never>] = []
    private var isRunning = false

    init(_ cluster: Cluster) {
        self.cluster = cluster
        client = Client("shop", of: cluster)
    }

    func setLimits() async throws {
        try await client.call {
            try await $0.setLimits(QueueLimits(entriesMax: 8), for: Self.exact)
            try await $0.setLimits(QueueLimits(bytesMax: 300, overflow: .dropOldest), for: Self.lossy)
        }
    }

    func start() {
        isRunning = true
        tasks = mirrors.map { mirror in Task { while await pause(1...6000), isRunning { await pull(mirror) } } }
        tasks.append(Task { while await pause(1...3000), isRunning { for _ in 0..<choose([1, 1, 6]) { propose() } } })
    }

    private func propose() {
        guard case .raft(let raft) = cluster.engine, let (plug, endpoint) = raft.randomMember else { return }
        let regions = choose([[Self.exact], [Self.lossy], Self.regions, Self.regions])
        var writes = (0..<choose([1, 1, 3])).map { _ -> NewWrite in
            // Some keys are contended, and the others keep a lost write from being overwritten.
            let key = "\(Int.random(in: 0..<choose([4, 10_000])))"
            return Int.random(in: 0..<5) == 0 ? .delete(key) : .put(key, "\(UInt32.random(in: 0...(.max)))")
        }
        guard let time = try? plug.checkAppend(writes, to: regions) else { return report.count(.refusedChange) }
        if regions == [Self.lossy], Int.random(in: 0..<100) == 0 {
            writes.append(.put(Array(repeating: 1, count: OutstandingWrite.keySizeMax + 1), []))
        }
        let change = Change(writes: writes, regions: regions, time: time)
        network.send(from: endpoint, to: raft.endpoint.host) { [self] in
            guard isRunning, cluster.engineHost === raft.endpoint.host, raft.commit(change) else { return }
            for region in regions {
                for write in change.writes {
                    dataset[region, default: [:]][write.key] = write.kind == .put ? write.value : nil
                }
            }
        }
    }

    /// Delivers a region's whole queue.
    private func pull(_ mirror: Mirror) async {
        let entries = await client.retrying { try await $0.head(of: mirror.region, entriesMax: 65_536) }
        for entry in entries { mirror.receive(entry.write) }
        guard let position = entries.last?.position else { return }
        _ = try? await client.call {
            try await $0.deployment.acknowledge(mirror.region, through: position, ifEpoch: nil)
        }
    }

    /// Stops the clients, compares the unmarked regions with the map, and resynchronises the others.
    func stopAndCompare(afterRestore: Bool) async {
        isRunning = false
        for task in tasks { await task.value }
        let health = await client.retrying { controller in
            _ = try await controller.target.linearizableMachine()
            return try await controller.target.health()
        }
        for mirror in mirrors {
            await pull(mirror)
            let (region, expected) = (mirror.region, dataset[mirror.region, default: [:]])
            guard health.regions.contains(where: { $0.region == region && $0.needsResync }) else {
                if mirror.map != expected { report.fail("Hidden loss: \(region) differs from the application's map.") }
                if mirror.hasGap { report.fail("Out of order: the sequences for \(region) are not consecutive.") }
                report.count(.comparedMap)
                continue
            }
            if region == Self.exact, !afterRestore { report.fail("Lost: \(region) is marked without a restore.") }
            mirror.map = expected
            mirror.lastSequences = [:]
            mirror.hasGap = false
            _ = await client.retrying { try await $0.deployment.clearResync(region) }
            report.count(.resynchronisedMap)
        }
    }
}
