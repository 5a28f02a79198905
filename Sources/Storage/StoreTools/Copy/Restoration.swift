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
    /// The replicated log of which the restored store becomes the first replica; nil to restore a local store.
    package var log: Log?
    /// Whether the original store may have accepted writes after the source was copied, as is true of any backup.
    package var mayLackWrites = true
    /// How many positions each queue skips, as ``PositionShift`` describes; nil keeps the positions.
    package var positionGap: UInt64?

    package init(_ identity: StoreID, epochSeen: UInt64?) { (self.identity, self.epochSeen) = (identity, epochSeen) }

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
        if epochSeen > source.epoch { (machine.leases.awaitsPrimary, machine.leases.closing) = (true, nil) }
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
            for (region, var row) in try view.regionRows() where region != primary?.region {
                row.needsResync = true
                rows.append((.regions, Key.region(region), row.encoded()))
            }
        }
        return rows
    }
}

extension StoreView {
    /// The failover state; nil for a replica that was never configured.
    func deployment() throws(HoldfastError) -> FailoverMachine.Snapshot? {
        try hasNoDeployment() ? nil : try MachineRows.load(try regionRows().map(\.0), rows: try machineRows())
    }
}
