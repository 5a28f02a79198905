private import HoldfastBytes
private import HoldfastPlatform
internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

/// The changes that a restore makes to the store that it copies.
package struct Restoration: Sendable, Hashable {
    /// The replicated log for which the new store becomes the first replica.
    package struct Log: Sendable, Hashable {
        let cluster: [UInt8]
        let applied: RaftRows.Applied
        /// The replicas' row `clock`, which only adjusts the age of entries: their time comes from the log.
        let clock: StoreClock?

        package init(cluster: [UInt8], applied: RaftRows.Applied, clock: StoreClock?) {
            (self.cluster, self.applied, self.clock) = (cluster, applied, clock)
        }
    }

    private let identity: StoreID
    /// If set, the new store's epoch exceeds both this value and the source's epoch; nil keeps the source's epoch.
    private let epochSeen: UInt64?
    private let isEpochUnknown: Bool
    /// Whether the original store may have accepted writes after the source was copied, as is true of any backup.
    private let mayLackWrites: Bool
    /// When the restore began; nil for a rollback, whose result must not depend on a clock.
    private let time: Timestamp?
    /// Whether the new store may have rows that need ``Superblock/deliveryFeature``.
    private let hasDeliveryRules: Bool
    /// The replicated log of which the restored store becomes the first replica; nil to restore a local store.
    package var log: Log?
    /// How many positions each queue skips, as ``PositionShift`` describes; nil keeps the positions.
    let positionGap: UInt64?

    /// Describes the restore of a copy, or the migration of a store that has every acknowledged write.
    ///
    /// `epochSeen`: The highest epoch that any region has seen. For a copy, nil stands for one that is unknown. The time
    /// in milliseconds then takes its place, because no deployment changes its primary that often.
    package init(_ identity: StoreID, epochSeen: UInt64?, mayLackWrites: Bool) {
        let now = System.wallMilliseconds
        self.identity = identity
        self.epochSeen = epochSeen ?? (mayLackWrites ? UInt64(max(0, now)) : nil)
        self.mayLackWrites = mayLackWrites
        isEpochUnknown = epochSeen == nil && mayLackWrites
        time = Timestamp(milliseconds: now)
        hasDeliveryRules = true
        positionGap = mayLackWrites ? Self.positionGap(seed: [UInt8](bigEndian: identity.low)) : nil
    }

    /// Describes the rollback of plugs, which depends only on its arguments; `seed` identifies the snapshot.
    package init(rollingBack identity: StoreID, to log: Log, epochSeen: UInt64, seed: [UInt8], hasDeliveryRules: Bool) {
        self.identity = identity
        self.log = log
        self.epochSeen = epochSeen
        self.hasDeliveryRules = hasDeliveryRules
        mayLackWrites = true
        isEpochUnknown = false
        time = nil
        positionGap = Self.positionGap(seed: seed + [UInt8](bigEndian: epochSeen))
    }

    /// The positions that were assigned after the copy are unknown, so this is more than any queue can have used.
    ///
    /// The hash gives different restores different ranges. After a thousand of them, positions are still below 2^53.
    private static func positionGap(seed: [UInt8]) -> UInt64 { (1 << 40) + XXH3.hash64(seed.span) % (1 << 42) }

    /// The failover state of the new store, given that of the source.
    private func failoverState(from source: FailoverMachine.Snapshot) throws(HoldfastError) -> FailoverMachine.Snapshot
    {
        guard let epochSeen else { return source }
        let highest = max(epochSeen, source.epoch)
        guard highest < .max else {
            throw HoldfastError(code: .invalidConfiguration, message: "No epoch is greater than \(highest).")
        }
        var machine = source
        machine.epoch = highest + 1
        // A later epoch means that the source's roles are out of date. So is a change that was pending in it, which
        // would otherwise complete by itself and promote a region.
        if epochSeen > source.epoch || isEpochUnknown {
            machine.leases.awaitsPrimary = true
            machine.leases.closing = nil
        }
        return machine
    }

    /// Adds this restore to the history of the source, which `view` reads.
    func record(in kept: inout RetainedChanges, of view: borrowing StoreView) throws(HoldfastError) {
        guard let source = try view.deployment() else { return }
        let now = max(source.time, Timestamp(milliseconds: System.wallMilliseconds))
        var record = RestoreRecord(of: view.superblock, source, nextEvent: try view.historyState().next, at: now)
        (record.epoch, record.isMigration, record.isReplicated) = (
            try failoverState(from: source).epoch, !mayLackWrites, log != nil
        )
        kept.add(record)
        if mayLackWrites { kept.markedByMove = [] }
    }

    func updateSuperblock(_ superblock: inout Superblock, of view: borrowing StoreView) throws(HoldfastError) {
        (superblock.store, superblock.backedUp) = (identity, nil)
        // The index belongs to the source's log.
        superblock.processedIndex = 0
        if let source = try view.deployment() { superblock.setFeatures(for: try failoverState(from: source).leases) }
        if mayLackWrites, hasDeliveryRules { superblock.incompatibleFeatures |= Superblock.deliveryFeature }
        if mayLackWrites, !superblock.hasWAL, let time {
            superblock.outbox = superblock.outbox ?? OutboxRecord()
            superblock.outbox?.restoredAt = time
        }
        if let log {
            superblock.mode = .replicated(cluster: log.cluster)
            superblock.clock = log.clock
        } else if try !view.hasNoDeployment() {
            // A replica that was never configured keeps its mode, because a local store needs a configuration.
            superblock.mode = .local
            superblock.unqueued = []
        }
    }

    /// Returns the rows to overwrite in the finished copy, which `view` reads.
    func rows(replacing view: borrowing StoreView, copiedFrom original: StoreID) throws(HoldfastError) -> [(
        table: Table, key: [UInt8], fields: [UInt8]
    )] {
        var rows: [(table: Table, key: [UInt8], fields: [UInt8])] = []
        if let log { rows.append((.raft, RaftRows.appliedKey, log.applied.encoded())) }
        guard let source = try view.deployment() else { return rows }
        let machine = try failoverState(from: source)
        rows += MachineRows.rows(machine, over: source).map { (.controller, $0.key, $0.fields) }
        if machine.leases != source.leases {
            let fields = ControllerRows.leases(machine.configuration.leaseMilliseconds, machine.leases)
            rows.append((.controller, MachineRows.leasesKey, fields))
        }
        if view.superblock.hasWAL {
            // A write-ahead log that names another store is reset, which finds the databases that need a resync. Only a
            // complete log may continue in the new store. A rollback keeps the identity, so its log names no store.
            if let fields = try view.row(WALState.key, in: .controller) {
                var wal = try StoreRewrite.decodeOrAbort(in: .controller) { () throws(FormatError) in
                    try WALState(decoding: fields.span)
                }
                if !mayLackWrites, wal.store == original { wal.store = identity }
                if mayLackWrites, wal.store == identity { wal.store = StoreID(high: 0, low: 0) }
                rows.append((.controller, WALState.key, wal.encoded()))
            }
        } else if mayLackWrites {
            // Every region may lack the later writes, except the primary that made them, if that is known.
            let primary = machine.leases.awaitsPrimary ? nil : machine.regions.first(where: \.role.isActingPrimary)
            for (region, var row) in try view.regionRows() {
                if region != primary?.region { row.needsResync = true }
                rows.append((.regions, Key.region(region), row.encoded()))
                guard hasDeliveryRules else { continue }
                let record = try view.deliveries(to: region).restored(for: row)
                rows.append((.controller, Key.deliveries(region), record.encoded()))
            }
        }
        return rows
    }
}

extension DeliveryRecord {
    /// The record for a restored queue, whose `row` has the new positions and the mark.
    fileprivate func restored(for row: RegionRow) -> Self {
        var record = self
        record.failure = nil
        // Any later write may have overtaken the dead letters.
        record.overtakenThrough = row.counters.dead > 0 ? row.nextPosition : nil
        record.hole = row.needsResync ? row.nextPosition : nil
        return record
    }
}

extension StoreView {
    /// The failover state; nil for a replica that was never configured.
    func deployment() throws(HoldfastError) -> FailoverMachine.Snapshot? {
        try hasNoDeployment() ? nil : try MachineRows.load(try regionRows().map(\.0), rows: try machineRows())
    }
}
