package import RegionFailover
package import ReplayFormat

// What the store records about the deliveries to a region, apart from the acknowledged position.

extension StoreTransaction {
    /// Whether commands record deliveries and the boundaries of appends; false under an earlier command version.
    package var hasDeliveryRules: Bool {
        get { core.hasDeliveryRules }
        nonmutating set { core.hasDeliveryRules = newValue }
    }

    /// Whether a region's receipt is remembered until the setting changes; false under an earlier command version.
    package var keepsReceipts: Bool {
        get { core.keepsReceipts }
        nonmutating set { core.keepsReceipts = newValue }
    }

    /// Keeps earlier releases from opening the store, before it gets something that they would take for damage.
    func requireDeliveryFeature() {
        guard core.superblock.incompatibleFeatures & Superblock.deliveryFeature == 0 else { return }
        core.superblock.incompatibleFeatures |= Superblock.deliveryFeature
        core.running.superblockChanged = true
    }

    /// Changes the record of a queue's deliveries, and writes it only if it is different afterwards.
    mutating func changeDeliveries(of queue: QueueState, _ body: (inout DeliveryRecord) -> Void) throws(HoldfastError) {
        guard hasDeliveryRules else { return }
        let before = try deliveries(of: queue)
        var record = before
        body(&record)
        guard record != before else { return }
        requireDeliveryFeature()
        try put(record.encoded(), key: Key.deliveries(queue.region), in: .controller)
        queue.deliveries = record
        markDirty(queue)
    }

    func deliveries(of queue: QueueState) throws(HoldfastError) -> DeliveryRecord {
        if let known = queue.deliveries { return known }
        let record = try deliveries(to: queue.region)
        queue.deliveries = record
        return record
    }

    /// Records that the entries through `position` have reached the region or a consumer.
    ///
    /// `before`: The queue's row before they left.
    mutating func recordDelivery(
        through position: UInt64,
        from queue: QueueState,
        before: RegionRow,
        _ report: DeliveryReport? = nil,
        now: Timestamp
    ) throws(HoldfastError) {
        let generation = hasParkingRules ? before.deadLetterGeneration : before.parkedTotal
        guard report != nil || before.counters.dead > 0 else { return }
        try changeDeliveries(of: queue) { [keepsReceipts = core.keepsReceipts] record in
            if let report { record.add(report, keepsReceipts: keepsReceipts, now: now) }
            guard before.counters.dead > 0 else { return }
            let known = record.overtakenThrough ?? before.headPosition - 1
            record.overtakenThrough = report?.heldBackAt == generation ? known : max(known, position)
        }
    }

    /// Marks a region that lacks a write which it has confirmed, unless it was resynchronised after that was asked.
    package mutating func recordMissingWrite(in region: RegionID, resyncs: UInt32, now: Timestamp)
        throws(HoldfastError) -> [FailoverEvent]
    {
        let queue = try queue(region)
        guard !core.superblock.hasWAL, try deliveries(of: queue).resyncs == resyncs else { return [] }
        return try markResync(queue, now: now)
    }

    /// Stores why the region has not taken an entry, if that is still at the head of its queue.
    package mutating func record(_ failure: DeliveryRecord.Failure, of region: RegionID) throws(HoldfastError) {
        let queue = try queue(region)
        guard queue.row.entries > 0, queue.row.headPosition == failure.position else { return }
        try changeDeliveries(of: queue) { $0.failure = failure }
    }

    /// Erases the stored failure once its entry has left the queue, because its text can quote that entry.
    mutating func eraseOutdatedFailure(of queue: QueueState) throws(HoldfastError) {
        guard core.superblock.incompatibleFeatures & Superblock.deliveryFeature != 0,
            let position = try deliveries(of: queue).failure?.position, position != queue.row.headPosition
        else { return }
        try changeDeliveries(of: queue) { $0.failure = nil }
    }
}

extension RowReader where Self: ~Copyable {
    /// The record of a region's deliveries.
    ///
    /// A damaged row counts as empty, so that it stops no delivery. The next change replaces it.
    package func deliveries(to region: RegionID) throws(HoldfastError) -> DeliveryRecord {
        let wanted = Key.deliveries(region)
        var record: DeliveryRecord?
        try scan(.controller, from: wanted) { (key, value) throws(HoldfastError) in
            if key == wanted, let fields = try? Row.open(value, key: key, in: .controller) {
                record = try? DeliveryRecord(decoding: fields.span)
            }
            return false
        }
        return record ?? DeliveryRecord()
    }
}
