private import HoldfastPlatform
package import RegionFailover
internal import ReplayFormat

/// Converts between a snapshot of the failover state machine and the rows of the table `controller`.
package enum MachineRows {
    /// Writes the rows in which `snapshot` differs from `stored`; all of them when that is nil.
    static func store(
        _ snapshot: FailoverMachine.Snapshot,
        over stored: FailoverMachine.Snapshot?,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        transaction.core.epoch = snapshot.epoch
        for (key, fields) in rows(snapshot, over: stored) { try transaction.put(fields, key: key, in: .controller) }
        if snapshot.leases != stored?.leases || snapshot.configuration != stored?.configuration {
            try storeLeases(snapshot, over: stored, &transaction)
        }
        guard snapshot.regions != stored?.regions else { return }
        FaultPoint.reach(.controllerRow)
        let left = Set(snapshot.regions.map(\.region))
        for region in stored?.regions.map(\.region) ?? [] where !left.contains(region) {
            try transaction.delete(Key.controllerRegion(region), in: .controller)
        }
    }

    /// The key of the row of the leases.
    ///
    /// A store has this row if it uses leases, awaits its primary, or has recorded a promotion. A replica's store also
    /// has it once it has begun its first failover or switchover.
    package static let leasesKey = Key.controller(ControllerRows.Name.leases.rawValue)

    private static func storeLeases(
        _ snapshot: FailoverMachine.Snapshot,
        over stored: FailoverMachine.Snapshot?,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        let core = transaction.core
        let record = snapshot.leases
        // Without leases, a standalone store may lose a pending switchover in a crash. Replicas must store it, because
        // their states have to be identical.
        if record.needsRow || core.isReplicated && record.closings > 0 {
            let fields = ControllerRows.leases(snapshot.configuration.leaseMilliseconds, record)
            try transaction.put(fields, key: leasesKey, in: .controller)
        } else if stored?.leases.needsRow == true {
            try transaction.delete(leasesKey, in: .controller)
        }
        let features = core.superblock.incompatibleFeatures
        core.superblock.setFeatures(for: record)
        if core.superblock.incompatibleFeatures != features { core.running.superblockChanged = true }
    }

    /// Reads the snapshot that ``store(_:over:_:)`` wrote, for the regions that the store has.
    package static func load(
        _ regions: [RegionID],
        rows: [[UInt8]: [UInt8]]
    ) throws(HoldfastError) -> FailoverMachine.Snapshot {
        func fields(_ key: [UInt8], _ what: String) throws(HoldfastError) -> [UInt8] {
            guard let fields = rows[key] else {
                throw HoldfastError(
                    code: .damaged,
                    message:
                        "The controller's row '\(what)' is missing. Keep a copy of the store and run "
                        + "'holdfast check --level full'."
                )
            }
            return fields
        }
        func value(_ name: ControllerRows.Name) throws(HoldfastError) -> [UInt8] {
            try fields(Key.controller(name.rawValue), name.rawValue)
        }
        let configuration = try value(.configuration)
        let epoch = try value(.epoch)
        let time = try value(.time)
        var statuses: [RegionSnapshot] = []
        for region in regions {
            let row = try fields(Key.controllerRegion(region), region.rawValue)
            let status = try format("The controller's row of region '\(region)'") { () throws(FormatError) in
                try ControllerRows.region(decoding: row.span)
            }
            statuses.append(
                RegionSnapshot(region: region, role: status.role, state: status.state, lastSeen: status.lastSeen)
            )
        }
        var snapshot = try format("The controller's rows") { () throws(FormatError) in
            let (now, lastTick) = try ControllerRows.time(decoding: time.span)
            return FailoverMachine.Snapshot(
                configuration: try ControllerRows.configuration(decoding: configuration.span),
                epoch: try ControllerRows.number(decoding: epoch.span),
                time: now,
                lastTick: lastTick,
                regions: statuses
            )
        }
        if let fields = rows[leasesKey] {
            (snapshot.configuration.leaseMilliseconds, snapshot.leases) = try format("The row of the leases") {
                () throws(FormatError) in try ControllerRows.leases(decoding: fields.span)
            }
        }
        return snapshot
    }

    /// The rows in which `snapshot` differs from `stored`, as keys and fields; all rows when `stored` is nil.
    ///
    /// The row of the leases is not among them.
    package static func rows(
        _ snapshot: FailoverMachine.Snapshot,
        over stored: FailoverMachine.Snapshot? = nil
    ) -> [(key: [UInt8], fields: [UInt8])] {
        var rows: [(key: [UInt8], fields: [UInt8])] = []
        func add(_ name: ControllerRows.Name, _ fields: [UInt8]) {
            rows.append((Key.controller(name.rawValue), fields))
        }
        if snapshot.time != stored?.time || snapshot.lastTick != stored?.lastTick {
            add(.time, ControllerRows.time(snapshot.time, lastTick: snapshot.lastTick))
        }
        if snapshot.epoch != stored?.epoch { add(.epoch, ControllerRows.number(snapshot.epoch)) }
        if snapshot.configuration != stored?.configuration {
            add(.configuration, ControllerRows.configuration(snapshot.configuration))
        }
        guard snapshot.regions != stored?.regions else { return rows }
        let before = Set(stored?.regions ?? [])
        for region in snapshot.regions where !before.contains(region) {
            let fields = ControllerRows.region(region.role, region.state, lastSeen: region.lastSeen)
            rows.append((Key.controllerRegion(region.region), fields))
        }
        return rows
    }
}
