import Holdfast

/// Regions that send heartbeats, and queue writes for each other whose identities the members assign.
///
/// It takes the place of ``QueueWorkload`` in runs in which the log can go back without a rollback. Epochs and
/// positions then go back too, so the regions use neither leases nor positions.
final class NumberedWorkload: Workload, @unchecked Sendable {
    private final class Service: Region, @unchecked Sendable {
        let id: RegionID
        let client: Client
        var receiverFault: ReceiverFault?
        /// The values of the acknowledged writes that have not arrived yet, each with the time of its call.
        var awaited: [[UInt8]: ClosedRange<Int64>] = [:]
        private(set) var values: Set<[UInt8]> = []
        private var received: ReceivedWrites
        private let cluster: Cluster

        init(_ id: RegionID, _ cluster: Cluster) {
            self.id = id
            self.cluster = cluster
            client = Client("\(id)", of: cluster)
            received = ReceivedWrites(in: id)
        }

        var waitingSince: Int64? { awaited.values.filter { !cluster.mayHaveUndone($0) }.map(\.upperBound).min() }

        func receive(_ batch: ReplayBatch) {
            for entry in batch.entries where received.insert(entry.write) {
                values.insert(entry.write.value)
                awaited[entry.write.value] = nil
            }
        }

        func receive(logMessage: [UInt8]) -> [UInt8] { report.fail("\(id) has received a write-ahead log.") }
    }

    private(set) var lastWriteAt: Int64 = 0
    private let services: [Service]
    private var isWriting = true
    private var writers: [Task<Void, Never>] = []

    var regions: [any Region] { services }

    init(_ ids: [RegionID], _ cluster: Cluster) { services = ids.map { Service($0, cluster) } }

    func start() {
        for service in services {
            writers.append(Task { while await pause(1...2000), isWriting { await append(from: service) } })
            Task {
                while await pause(500) { _ = try? await service.client.call { try await $0.heartbeat(service.id) } }
            }
        }
    }

    private func append(from service: Service) async {
        let write = NewWrite.put("\(service.id)", "\(UInt64.random(in: 0...(.max)))")
        let (others, start) = (services.filter { $0 !== service }, now)
        guard (try? await service.client.call { try await $0.append(new: [write], to: others.map(\.id)) }) != nil else {
            return
        }
        for other in others where !other.values.contains(write.value) { other.awaited[write.value] = start...now }
        lastWriteAt = now
    }

    func stop() async {
        isWriting = false
        for writer in writers { await writer.value }
    }

    /// The scenario has checked already that every write has arrived, and no queue is left to compare with a store.
    func checkEnd(stores paths: [String]) {}
}

/// The writes that a receiver has seen, among which no identity may stand for two different ones.
struct ReceivedWrites {
    private let region: RegionID
    private var writes: [WriteIdentity: OutstandingWrite] = [:]

    init(in region: RegionID) { self.region = region }

    /// Returns whether the write is new.
    mutating func insert(_ write: OutstandingWrite) -> Bool {
        guard let earlier = writes.updateValue(write, forKey: write.identity) else { return true }
        if earlier != write { report.fail("Lost: \(region) has received two writes as \(write.identity).") }
        return false
    }
}
