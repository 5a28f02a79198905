import Holdfast
import RaftApply

/// An application that keeps its own map in the plugs' log, and whose entries queue each change for other regions.
///
/// After each round, every region without a resync mark must have the same keys and values as the application.
final class KeyValueStore: @unchecked Sendable {
    /// One of the application's own entries.
    struct Change {
        var writes: [NewWrite]
        let regions: [RegionID]
        let time: Timestamp
    }

    /// For each region, the part of the application's map that it must have.
    typealias Dataset = [RegionID: [[UInt8]: [UInt8]]]

    /// A region that reads its queue, and deduplicates by identity.
    private final class Mirror: @unchecked Sendable {
        let region: RegionID
        var map: [[UInt8]: [UInt8]] = [:]
        /// Whether an origin's sequence has gone back, or has skipped a number without a reason, in this round.
        var hasGap = false
        /// The last write of each origin.
        var lastWrites: [RegionID: OutstandingWrite] = [:]
        var received: ReceivedWrites

        init(_ region: RegionID) {
            self.region = region
            received = ReceivedWrites(in: region)
        }

        func receive(_ write: OutstandingWrite) {
            let last = lastWrites[write.origin]
            let isNext = write.sequence - 1 == last?.sequence
            let isNew = received.insert(write)
            if isNew || isNext { lastWrites[write.origin] = write }
            guard isNew else { return }
            if let last, !isNext {
                let isJump = write.sequence > last.sequence && write.timestamp != last.timestamp
                if isJump { report.count(.jumpOfSequences) } else { hasGap = true }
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
    var twin: TwinCluster?
    private let cluster: Cluster
    private let client: Client
    private let mirrors = regions.map(Mirror.init)
    private var tasks: [Task<Void, Never>] = []
    private var isRunning = false
    /// How often the plugs have had a reason to let their sequence numbers jump; each write has it as its timestamp.
    private var jumps: Int64 = 0
    private var lastTime = Timestamp(milliseconds: 0)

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
            guard isRunning, cluster.engineHost === raft.endpoint.host else { return }
            commit(change, in: raft)
        }
    }

    @discardableResult
    private func commit(_ change: Change, in raft: RaftEngine) -> Bool {
        // The plugs take the log's time if that is later than the entry's.
        let logTimeMax = Timestamp(milliseconds: SystemTime().wallMilliseconds + cluster.lead + Excuses.clockMargin)
        if raft.hasNewSession || max(change.time, logTimeMax) >= lastTime.advanced(by: 60_000) { jumps += 1 }
        var change = change
        for index in change.writes.indices { change.writes[index].timestamp = Timestamp(milliseconds: jumps) }
        guard raft.commit(change) else { return false }
        lastTime = change.time
        for region in change.regions {
            for write in change.writes {
                dataset[region, default: [:]][write.key] = write.kind == .put ? write.value : nil
            }
        }
        twin?.commit(beside: change)
        return true
    }

    /// Continues with the map of a log that has lost its tail.
    func goBack(to dataset: Dataset) {
        self.dataset = dataset
        jumps += 1
    }

    /// Queues the whole map, with a deletion of each key that only a region has.
    func resynchronise() async {
        for mirror in mirrors {
            // A gap may stem from a drop whose mark the log has lost.
            mirror.lastWrites = [:]
            mirror.hasGap = false
            while case .raft(let raft) = cluster.engine, !commit(copy(for: mirror), in: raft) { await pause(100) }
        }
    }

    private func copy(for mirror: Mirror) -> Change {
        let map = dataset[mirror.region, default: [:]]
        let keys = Set(map.keys).union(mirror.map.keys).sorted { $0.lexicographicallyPrecedes($1) }
        let writes = keys.map { key in map[key].map { NewWrite.put(key, $0) } ?? .delete(key) }
        return Change(
            writes: writes,
            regions: [mirror.region],
            time: Timestamp(milliseconds: SystemTime().wallMilliseconds)
        )
    }

    /// Delivers a region's whole queue.
    private func pull(_ mirror: Mirror) async {
        for write in await twin?.drain(mirror.region) ?? [] where mirror.received.insert(write) {
            report.count(.twinDelivery)
        }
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
            mirror.lastWrites = [:]
            mirror.hasGap = false
            _ = await client.retrying { try await $0.deployment.clearResync(region) }
            report.count(.resynchronisedMap)
        }
    }
}
