internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

/// The changes that a restore makes to the store that it copies.
package struct Restoration: Sendable, Hashable {
    /// The replicated log for which the new store becomes the first replica.
    package struct Log: Sendable, Hashable {
        let cluster: [UInt8]
        let applied: RaftRows.Applied

        package init(cluster: [UInt8], applied: RaftRows.Applied) { (self.cluster, self.applied) = (cluster, applied) }
    }

    private let identity: StoreID
    /// If set, the new store's epoch exceeds both this value and the source's epoch; nil keeps the source's epoch.
    private let epochSeen: UInt64?
    /// The replicated log of which the restored store becomes the first replica; nil to restore a local store.
    package var log: Log?
    /// Whether the original store may have accepted writes after the source was copied, as is true of any backup.
    package var mayLackWrites = true

    package init(_ identity: StoreID, epochSeen: UInt64?) { (self.identity, self.epochSeen) = (identity, epochSeen) }

    func change(_ superblock: inout Superblock, of view: borrowing StoreView) throws(HoldfastError) {
        (superblock.store, superblock.backedUp) = (identity, nil)
        if let log {
            superblock.mode = .replicated(cluster: log.cluster)
            // A replica takes its time from the log, so the clock row is dropped. Keep it only if the clock was set
            // back, because nothing else explains entries whose times are out of order.
            if superblock.clock?.isSetBack != true { superblock.clock = nil }
        } else if try !view.hasNoDeployment() {
            // A replica that was never configured keeps its mode, because a local store needs a configuration.
            superblock.mode = .local
        }
    }

    /// Returns the rows to overwrite in the finished copy, which `view` reads.
    func rows(replacing view: borrowing StoreView) throws(HoldfastError) -> [(
        table: Table, key: [UInt8], fields: [UInt8]
    )] {
        guard try !view.hasNoDeployment() else { return [] }
        let regions = try view.regionRows()
        let snapshot = try MachineRows.load(regions.map(\.0), rows: try view.machineRows())
        let machine: FailoverMachine
        do throws(FailoverError) {
            machine = try FailoverMachine(restoring: snapshot)
        } catch {
            throw HoldfastError(error)
        }
        var rows: [(table: Table, key: [UInt8], fields: [UInt8])] = []
        if let log { rows.append((.raft, RaftRows.appliedKey, log.applied.encoded())) }
        // Mark every region except the primary as needing a resync, because the backup may lack writes for it.
        // Write-ahead replication does not need the mark, because each database reports its own log position.
        if mayLackWrites, !view.superblock.hasWAL {
            for (region, var row) in regions where region != machine.actingPrimary {
                row.needsResync = true
                rows.append((.regions, Key.region(region), row.encoded()))
            }
        }
        guard let epochSeen else { return rows }
        let (epoch, isTooGreat) = max(epochSeen, snapshot.epoch).addingReportingOverflow(1)
        guard !isTooGreat else {
            throw HoldfastError(code: .invalidConfiguration, message: "No epoch is greater than \(epochSeen).")
        }
        rows.append((.controller, Key.controller(ControllerRows.Name.epoch.rawValue), ControllerRows.number(epoch)))
        return rows
    }
}
