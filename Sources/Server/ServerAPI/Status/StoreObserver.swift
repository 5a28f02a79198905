internal import HoldfastCore
internal import HoldfastPlatform
internal import HoldfastTextFormats
private import Logging
internal import RaftApply
private import Synchronization

/// Everything in the status that comes from the node's files.
struct StoreFacts: Sendable {
    var view: ReplicaView
    var server: ServerState
    var refusal: HoldfastError?
    var space: (free: UInt64, total: UInt64)?
    /// How close the total limit is to rejecting writes.
    var totalLimitUse: Double?
    /// For each region whose dead letters exceed a limit, a sentence that says so.
    var excessiveDeadLetters: [RegionID: String] = [:]
    var replaySettings: [RegionID: JSONFields] = [:]
    /// The state of each region's database; empty without write-ahead replication.
    var databases: [RegionID: JSONFields] = [:]

    fileprivate init(_ backend: any Backend, _ server: ServerState) async throws {
        (view, self.server) = (try await backend.view(.local), server)
        (refusal, space) = (await backend.refusal(), try? FileSystem.space(at: backend.path))
        guard let store = backend.target?.store else { return }
        totalLimitUse = try await store.totalLimits().pressure(on: view.queues)
        let (wal, comparison) = try await store.read { (view) throws(HoldfastError) in
            (try view.wal(), try view.superblock.comparisonReport())
        }
        // A damaged dead letter must not take the whole status with it.
        excessiveDeadLetters =
            (try? await store.read { (view) throws(HoldfastError) in try view.excessiveDeadLetters() }) ?? [:]
        let awaited = wal?.awaited(among: view.queues.map(\.region)) ?? []
        for queue in view.queues {
            let (region, isAwaited) = (queue.region, awaited.contains(queue.region))
            replaySettings[region] = try await store.replaySettings(for: region).members(region)
            databases[region] = wal.map { wal -> JSONFields in
                [
                    "isAwaited": isAwaited, "finding": isAwaited || queue.needsResync ? wal.diagnosis(of: region) : nil,
                    "rowDifference": comparison.diagnosis(of: region),
                ]
            }
        }
    }
}

/// Observes a node's store and its disk on behalf of the probes, the metrics and the status.
final class StoreObserver: Sendable {
    /// The timeout of a probe's read.
    ///
    /// HAProxy gives a check one second by default, and `/ready` also asks etcd.
    private static let probeMilliseconds: Int64 = 300
    /// How long a local node lets changes queue up behind a transaction that does not finish.
    private static let patienceMilliseconds: Int64 = 10_000

    private let backend: any Backend
    private let defects: DiskReader<HoldfastError?>
    private let refusals: DiskReader<HoldfastError?>
    private let allFacts: DiskReader<Result<StoreFacts, any Error>>
    private let queueMetrics: DiskReader<Result<QueueMetrics?, any Error>>
    private let isBlocked = Atomic(false)

    init(_ backend: any Backend, server: @escaping @Sendable () -> ServerState) {
        self.backend = backend
        defects = DiskReader(backend, timeoutMilliseconds: Self.probeMilliseconds) { backend.defect }
        refusals = DiskReader(backend, timeoutMilliseconds: Self.probeMilliseconds) { await backend.refusal() }
        allFacts = DiskReader(backend, timeoutMilliseconds: 2000) {
            do { return .success(try await StoreFacts(backend, server())) } catch { return .failure(error) }
        }
        queueMetrics = DiskReader(backend, timeoutMilliseconds: 2000) {
            do {
                let store = backend.target?.store
                return .success(try await store?.read { (view) throws(HoldfastError) in try QueueMetrics(view) })
            } catch {
                return .failure(error)
            }
        }
    }

    /// Why the store takes no changes: it has stopped, or its files were removed, renamed or replaced.
    func storeFailure() async -> HoldfastError? {
        if let failure = backend.failure { return failure }
        return await defects.value() ?? nil
    }

    /// Why the store would reject an ordinary append to any queue; nil if it would not.
    func appendRejection() async -> HoldfastError? {
        if let failure = backend.failure { return failure }
        return await refusals.value() ?? nil
    }

    /// The current facts, or the last known ones while the disk does not respond.
    func facts() async throws -> StoreFacts {
        while true {
            if let facts = await allFacts.value() { return try facts.get() }
            // The node reads the facts as it starts, so there is nothing to fall back on only in its first moments.
            try await Task.sleep(for: .milliseconds(100))
        }
    }

    /// The metrics of the queues, or the last known ones while the disk does not respond; nil without a store.
    ///
    /// They are not part of the facts, because they need a scan of the table `lost`.
    func metrics() async throws -> QueueMetrics? { try await queueMetrics.value()?.get() }

    var delay: DiskDelay { backend.target?.store.disk.delay ?? DiskDelay() }

    /// Throws if a change would only wait behind a transaction that does not finish.
    ///
    /// Each waiting request occupies a connection, so retrying clients would soon leave none for the probes.
    func checkNotBlocked() throws(HoldfastError) {
        guard isBlocked.load(ordering: .relaxed), let diagnosis = delay.diagnosis else { return }
        throw HoldfastError(code: .overloaded, message: "The disk \(diagnosis). Nothing was changed. Retry later.")
    }

    /// Logs when the disk becomes faulty and when it recovers, until the task is cancelled.
    func watchDisk() async throws {
        let faults = LogThrottle()
        while true {
            try await Task.sleep(for: .seconds(1))
            // A replica's proposals have a timeout of their own.
            let waited = backend.replicated == nil ? backend.target?.store.disk.transactionMilliseconds ?? 0 : 0
            isBlocked.store(waited >= Self.patienceMilliseconds, ordering: .relaxed)
            guard let diagnosis = delay.diagnosis else {
                if faults.end() { backend.logger.notice("The disk responds promptly again") }
                continue
            }
            guard faults.admit() != nil else { continue }
            backend.logger.error("The disk does not keep up", metadata: ["holdfast.error": "The disk \(diagnosis)."])
        }
    }
}
