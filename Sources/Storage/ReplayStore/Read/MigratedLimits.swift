internal import RegionFailover
package import ReplayFormat

// A local store and a replica measure the same queue differently. A local store counts stored bytes, and excludes from
// an entry's age the time that its clock cannot confirm. Replicas must agree with each other, so they count
// uncompressed bytes, and use the log's time. A queue that is within its limits could thus exceed them after a move.

extension StoreView {
    /// Describes each byte limit that a queue would exceed because this local store became a replica, or the reverse.
    package func limitsExceededByMigration() throws(HoldfastError) -> [String] {
        let (rows, toReplicas) = (try regionRows(), superblock.mode == .local)
        let queues = Dictionary(rows) { first, _ in first }
        let (raw, stored) = (queues.mapValues(\.rawBytes), queues.mapValues(\.storedBytes))
        let (before, after) = toReplicas ? (stored, raw) : (raw, stored)
        let shares = try totalLimits().bytesMax.map { TotalShares(of: $0, queues.mapValues(\.limits)) }
        var findings: [String] = []
        for (region, row) in rows {
            let drops = row.limits.overflow == .dropOldest || row.needsResync && superblock.hasWAL
            let effect =
                "\(toReplicas ? "Replicas" : "A local store") would \(drops ? "drop entries of" : "reject appends for") "
                + "region '\(region)'"
            let (old, new) = (before[region] ?? 0, after[region] ?? 0)
            let size = "\(effect): its queue then counts as \(new) \(toReplicas ? "uncompressed" : "stored") bytes"
            if let limit = row.limits.bytesMax, new > limit, new > old {
                findings.append("\(size), and its byte limit is \(limit).")
            }
            if let shares {
                let allowed = shares.allowance(of: region, usage: after)
                if new > allowed, new > old || allowed < shares.allowance(of: region, usage: before) {
                    findings.append("\(size), and the total byte limit leaves it \(allowed).")
                }
            }
        }
        return findings
    }

    /// The row `clock` with which replicas give this store's entries the age that they have here; nil if none is
    /// needed.
    package func clockForReplicas(at reading: StoreClock.Reading) throws(HoldfastError) -> StoreClock? {
        guard superblock.mode == .local else { return superblock.clock }
        let rows = try regionRows()
        guard rows.contains(where: { $0.1.entries > 0 && $0.1.limits.ageMaxMilliseconds != nil }) else {
            // If the clock was set back, nothing else explains entries whose times are out of order.
            return superblock.clock?.isSetBack == true ? superblock.clock : nil
        }
        let stored = try MachineRows.load(rows.map(\.0), rows: try machineRows()).time
        let oldest = rows.filter { $0.1.entries > 0 }.map(\.1.oldestEnqueuedAt).min()
        let clock = StoreClock.resumed(superblock.clock, stored: stored, oldest: oldest, reading).clock
        // The log's time does not start before the wall clock. A step forward to that time does not count as age
        // either.
        return StoreClock.resumed(clock, stored: reading.wall, oldest: oldest, reading).clock
    }
}
