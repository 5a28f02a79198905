package import RegionFailover
package import ReplayFormat

// The storage operations of write-ahead replication. The rules that use them are in the module Holdfast.

extension WALState {
    /// Decodes the stored state of the write-ahead log, which is marked as stale if a recovery has lost its row.
    fileprivate init(_ fields: [UInt8]?, in store: StoreID) throws(HoldfastError) {
        let stored = try fields.map { (fields) throws(HoldfastError) in
            try format("The row of the write-ahead log") { () throws(FormatError) in
                try WALState(decoding: fields.span)
            }
        }
        self = stored ?? WALState(store: store)
        // A different store ID means that the store was restored, loaded or recovered, so it may lack the latest log
        // entries.
        if stored?.store != store {
            isStale = true
            head = nil
        }
    }
}

extension Superblock {
    /// The findings of the comparison of the databases; empty if there are none.
    package func comparisonReport() throws(HoldfastError) -> ComparisonReport {
        guard let fields = comparison else { return ComparisonReport() }
        do throws(FormatError) {
            return try ComparisonReport(decoding: fields.span)
        } catch {
            throw HoldfastError(error, in: "The row of the comparison")
        }
    }
}

extension StoreView {
    /// The state of the write-ahead log; nil if the deployment does not use one.
    package func wal() throws(HoldfastError) -> WALState? {
        superblock.hasWAL ? try WALState(try controllerRow(WALState.key), in: superblock.store) : nil
    }
}

extension StoreTransaction {
    /// The state of the write-ahead log; nil if the deployment does not use one.
    package func wal() throws(HoldfastError) -> WALState? {
        core.superblock.hasWAL ? try WALState(try row(WALState.key, in: .controller), in: storeID) : nil
    }

    /// Stores the state of the write-ahead log; from then on, the store refuses all other appends.
    package mutating func store(_ wal: WALState) throws(HoldfastError) {
        try put(wal.encoded(), key: WALState.key, in: .controller)
        if !core.superblock.hasWAL {
            core.superblock.hasWAL = true
            core.running.superblockChanged = true
        }
    }

    package func comparisonReport() throws(HoldfastError) -> ComparisonReport { try core.superblock.comparisonReport() }

    package mutating func store(_ report: ComparisonReport) throws(HoldfastError) {
        let fields = report.encoded()
        try put(fields, key: ComparisonReport.key, in: .superblock)
        core.superblock.comparison = fields
    }

    /// Deletes the state of the write-ahead log, so that the store accepts plain appends again.
    package mutating func removeWAL() throws(HoldfastError) {
        try delete(WALState.key, in: .controller)
        if core.superblock.comparison.take() != nil { try delete(ComparisonReport.key, in: .superblock) }
        core.superblock.hasWAL = false
        core.running.superblockChanged = true
        // Wake the replays, which are probing the databases.
        for region in regions { markDirty(try queue(region)) }
    }

    /// Sets or clears a region's resync mark, and returns the event if that is a change.
    package mutating func setNeedsResync(
        _ isNeeded: Bool,
        of region: RegionID,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        let queue = try queue(region)
        if isNeeded { return try markResync(queue, now: now) }
        guard queue.row.needsResync else { return [] }
        try clearResync(region)
        return try record(.resyncCleared, of: region, now: now)
    }

    /// Drops all entries of a queue when the write-ahead log is reset, and lists them in the table `lost`.
    package mutating func discardQueue(of region: RegionID, now: Timestamp) throws(HoldfastError) -> [FailoverEvent] {
        let queue = try queue(region)
        try flushSingleWrites(of: queue)
        // Mark even an empty queue as changed, to wake the region's replay. After a reset, the replay must write the
        // new log ID to the region's database.
        markDirty(queue)
        guard queue.row.entries > 0 else { return [] }
        return try dropHead(of: queue, .to(queue.row.nextPosition), .dropped, marksResync: false, now: now)
    }

    /// Whether a full queue drops its oldest entries instead of refusing new ones.
    ///
    /// Under write-ahead replication, a queue whose region needs a resync always drops. It cannot be delivered, so
    /// refusing new entries would stop all writes.
    func dropsOldest(_ queue: QueueState) -> Bool {
        queue.row.limits.overflow == .dropOldest || queue.row.needsResync && core.superblock.hasWAL
    }
}

extension HoldfastError {
    /// The error for an append that would bypass the write-ahead log.
    static var bypassesWAL: Self {
        Self(
            code: .illegalTransition,
            text: "The store uses write-ahead replication, so it accepts writes only from a ReplicatedDatabase. "
                + "\(ErrorText.nothingQueued). Stop the programs that use an outbox or append directly. If it was "
                + "started by mistake, stop the program that started it, and run 'holdfast replication stop STORE'."
        )
    }
}
