import Holdfast

/// Regions that write under keepers with default arguments, and the checks of each write against their own data.
///
/// The checks read nothing from the controller, so a wrong mark or count cannot hide a missing write.
final class LeadWorkload: @unchecked Sendable {
    /// One region's service and its database.
    final class Service: Region, @unchecked Sendable {
        let id: RegionID
        let client: Client
        var receiverFault: ReceiverFault?
        /// The longest time that a batch takes; a slow receiver has a backlog when it is promoted.
        var delayMilliseconds: Int64 = 0
        /// The numbers of the writes in the database.
        var data: Set<UInt64> = []
        /// The highest epoch in which this region has written.
        fileprivate var newestEpoch: UInt64 = 0
        /// The highest epoch of this region's own writes in ``data``.
        fileprivate var dataEpoch: UInt64 = 0
        fileprivate var openTransactions = 0
        private var rejectsNextWrite = false
        private var rejected: UInt64?
        private unowned let workload: LeadWorkload

        fileprivate init(_ id: RegionID, _ workload: LeadWorkload) {
            self.id = id
            self.workload = workload
            client = Client("\(id)", of: workload.cluster)
        }

        var waitingSince: Int64? { firstMissing?.at }
        fileprivate var firstMissing: Confirmation? { workload.confirmed.first { !data.contains($0.number) } }

        func erase() {
            data = []
            dataEpoch = 0
        }

        /// Rejects the next new write, and each repetition of it until ``acceptAllWrites()``.
        func rejectOneWrite() { rejectsNextWrite = true }

        func acceptAllWrites() {
            rejectsNextWrite = false
            rejected = nil
        }

        func receive(_ batch: ReplayBatch) async throws {
            await pause(0...delayMilliseconds)
            let new = batch.entries.map(\.write.sequence).filter { !data.contains($0) }
            if rejectsNextWrite { rejected = rejected ?? new.randomElement() }
            if let rejected, new.contains(rejected) { throw Rejection() }
            for number in new where workload.epochs[Int(number) - 1] < dataEpoch {
                report.fail("Overwritten: \(id) receives the older write \(number) after it has written itself.")
            }
            data.formUnion(new)
        }

        func receive(logMessage: [UInt8]) -> [UInt8] { report.fail("\(id) has received a write-ahead log.") }
    }

    fileprivate struct Confirmation {
        let number: UInt64
        let at: Int64
    }

    private struct Rejection: Error {}

    private(set) var services: [Service] = []
    /// The region of the last confirmed write, and when that write began.
    private(set) var lastWrite: (service: Service, began: Int64)?
    private let cluster: Cluster
    private var confirmed: [Confirmation] = []
    /// The epoch of each write, in the order of their numbers, which start at 1.
    private var epochs: [UInt64] = []

    init(_ cluster: Cluster) { self.cluster = cluster }

    /// Starts a region with an empty database, for which all later writes are queued too.
    @discardableResult
    func start(_ id: RegionID) -> Service {
        let service = Service(id, self)
        services.append(service)
        cluster.regions = services
        let client = service.client
        let keeper = LeadKeeper(region: id, logger: report.logger(for: client.endpoint)) { request in
            let lease = try await client.call { try await $0.deployment.lease(request) }
            if lease.backlog != nil { report.count(.waitForBacklog) }
            return lease
        }
        Task {
            do { try await keeper.run() } catch { report.fail("The keeper of \(id) has stopped: \(error)") }
        }
        Task {
            while await pause(1...cluster.plan.pauseMilliseconds) {
                try? await keeper.write { await write(in: service, epoch: $0) }
            }
        }
        // This writer only commits, so that the lease is used to its end even while an append fails.
        Task { while await pause(1...300) { try? await keeper.write { await commit(in: service, epoch: $0) } } }
        return service
    }

    /// Stands for a transaction in the region's database, which may take almost half a lease.
    private func commit(in service: Service, epoch: UInt64) async {
        for other in services where other !== service {
            if other.openTransactions > 0 { report.fail("Two writers: \(service.id) and \(other.id) write at once.") }
            if other.newestEpoch >= epoch {
                report.fail("Two writers: \(service.id) writes in epoch \(epoch), after \(other.id) has taken over.")
            }
        }
        if let missing = service.firstMissing {
            report.fail("Incomplete primary: \(service.id) writes without the confirmed write \(missing.number).")
        }
        service.newestEpoch = epoch
        service.dataEpoch = epoch
        service.openTransactions += 1
        await pause(0...LeaseRecord.defaultMilliseconds / 2 - 10)
        service.openTransactions -= 1
    }

    /// Commits a write, and repeats its append until that is acknowledged, or the primary has changed.
    private func write(in service: Service, epoch: UInt64) async {
        let began = now
        await commit(in: service, epoch: epoch)
        epochs.append(epoch)
        let number = UInt64(epochs.count)
        service.data.insert(number)
        let write = OutstandingWrite(
            origin: service.id,
            incarnation: 1,
            sequence: number,
            key: "\(number % 4)",
            value: ""
        )
        let others = services.map(\.id).filter { $0 != service.id }
        while true {
            do {
                _ = try await service.client.call { try await $0.append([write], to: others, ifEpoch: epoch) }
                confirmed.append(Confirmation(number: number, at: now))
                if began > lastWrite?.began ?? -1 { lastWrite = (service, began) }
                return
            } catch {
                if (error as? HoldfastError)?.code == .staleEpoch { return }
                await pause(50...200)
            }
        }
    }
}
