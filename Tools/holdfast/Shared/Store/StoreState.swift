import HoldfastCore

/// The settings, the failover state and the queues of a store, as of one commit.
struct StoreState: Sendable {
    let superblock: Superblock
    let machine: FailoverMachine.Snapshot
    let queues: [QueueStatistics]
    /// The write-ahead log; nil if the deployment has none.
    let wal: WALState?
    let comparison: ComparisonReport
    /// Why the entry at the head of each queue was last not delivered.
    let failures: [RegionID: DeliveryRecord.Failure]

    init(_ view: borrowing StoreView) throws(HoldfastError) {
        superblock = view.superblock
        machine = try view.machine()
        queues = try view.queueStatistics()
        wal = try view.wal()
        comparison = try superblock.comparisonReport()
        var failures: [RegionID: DeliveryRecord.Failure] = [:]
        for queue in queues where queue.entries > 0 {
            let failure = try view.deliveries(to: queue.region).failure
            if failure?.position == queue.headPosition { failures[queue.region] = failure }
        }
        self.failures = failures
    }

    /// The store's current time, computed from the time of its last commit and this machine's clock.
    var now: Timestamp { readingTime(machine.time, superblock.clock) }

    /// Throws `unknownRegion` if a region is given and the store does not have it; `path` is for the error.
    func check(_ region: RegionID?, _ path: String) throws(HoldfastError) {
        guard let region, !queues.contains(where: { $0.region == region }) else { return }
        throw .unknownRegion(region).at(path)
    }

    func hasUnqueuedWrites(for region: RegionID) -> Bool { superblock.unqueued.contains { $0.region == region } }

    var regions: [(status: RegionStatus, queue: QueueStatistics)] {
        machine.regions.compactMap { status in
            queues.first { $0.region == status.region }.map { (status, $0) }
        }
    }
}

extension StoreReader {
    func state() throws(HoldfastError) -> StoreState {
        try withSnapshot { (view) throws(HoldfastError) in try StoreState(view) }
    }

    func superblock() throws(HoldfastError) -> Superblock { try withSnapshot { $0.superblock } }

    func regions() throws(HoldfastError) -> [RegionID] {
        try withSnapshot { (view) throws(HoldfastError) in try view.regionRows().map(\.0) }
    }

    /// Calls `body` with a view of the store and the region's row in it; throws if the region is unknown.
    func withSnapshot<Value>(
        at region: RegionID,
        _ body: (borrowing StoreView, RegionRow) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        try withSnapshot { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return try body(view, row)
        }
    }

    func entryCount() throws(HoldfastError) -> UInt64 {
        try withSnapshot { (view) throws(HoldfastError) in try view.regionRows().reduce(into: 0) { $0 &+= $1.1.entries }
        }
    }

    func size() throws(HoldfastError) -> UInt64 { UInt64(max(0, try fileSize())) }
}

extension StoreView {
    /// What a failover would do now, by this machine's clock.
    func failoverPlan() throws(HoldfastError) -> FailoverPlan {
        try failoverPlan(at: readingTime(try machine().time, superblock.clock))
    }
}

extension FailoverMachine.Snapshot {
    /// The one region that accepts writes; nil if the stored state is inconsistent.
    var actingPrimary: RegionID? { regions.first { $0.role.isActingPrimary }?.region }

    /// How long a region had been silent at the last commit.
    ///
    /// The time since then does not count: the store may have been closed.
    func silenceMilliseconds(_ status: RegionStatus) -> Int64 { max(0, time.milliseconds(since: status.lastSeen)) }
}

/// The time that the store's clock would show if the store were opened now; `stored` is the last committed time.
func readingTime(_ stored: Timestamp, _ clock: StoreClock?) -> Timestamp {
    let reading = SystemTime().reading
    return StoreClock.resumed(clock, stored: stored, oldest: nil, reading).clock.now(reading.elapsed)
}
