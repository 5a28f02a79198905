internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The store's side of write-ahead replication. Like every command, these must be deterministic.

extension WALCommand {
    /// Executes the command in a transaction of the store.
    ///
    /// The outcome of an append is the current fence, the counter that invalidates delayed appends.
    func execute(in transaction: inout StoreTransaction, now: Timestamp, version: UInt32) throws(HoldfastError)
        -> FailoverOutcome
    {
        guard var wal = try transaction.wal() else {
            guard case .start(let nonce) = self else { throw .noWAL }
            if let (region, queue) = try transaction.firstBacklog(now: now) { throw .cannotStart(queue, of: region) }
            // The reset would clear the mark, although the log cannot supply writes from before its start.
            let marked = try transaction.summaries(now: now).filter(\.value.needsResync).keys.min()
            if let marked, version >= FailoverCommand.requeueVersion { throw .lacksEarlierWrites(marked) }
            return .events(
                try transaction.reset(WALState(store: transaction.storeID), nonce: nonce, now: now, version: version)
            )
        }
        switch self {
        case .start: return .events([])
        case .stop: return .events(try transaction.stop(wal, now: now, version: version))
        case .reset(let expected, let nonce):
            return .events(
                expected ?? wal.id == wal.id ? try transaction.reset(wal, nonce: nonce, now: now, version: version) : []
            )
        case .append(let append, let frames):
            return .count(try transaction.append(append, frames, to: wal, now: now), isLast: true)
        case .skip(let region):
            try transaction.checkSkip(region, wal)
            wal.skipped.insert(region)
            return .events(try transaction.continueReset(wal, now: now, version: version))
        case .claimed(let region, let log, let cursor):
            _ = try transaction.queue(region)
            guard log == wal.id, wal.head == nil, !wal.isStale else { return .events([]) }
            wal.cursors[region] = cursor
            return .events(try transaction.continueReset(wal, now: now, version: version))
        case .verify:
            var report = try transaction.comparisonReport()
            report.requested &+= 1
            try transaction.store(report)
            return .count(report.requested, isLast: true)
        case .compared(var report):
            // Keep a request that has arrived since the comparison read the report.
            report.requested = try transaction.comparisonReport().requested
            try transaction.store(report)
            return .done
        case .report(let region, let report):
            return .events(try transaction.record(report, of: region, in: wal, now: now, version: version))
        }
    }
}

extension StoreTransaction {
    // MARK: Appends

    /// Queues the primary's entries for every region, and returns the current fence.
    ///
    /// It throws unless the sender is the primary, follows this log, is at the log's head (R3), and has the current
    /// fence (R10).
    fileprivate mutating func append(
        _ append: WALCommand.Append,
        _ frames: [LogFrame],
        to wal: WALState,
        now: Timestamp
    ) throws(HoldfastError) -> UInt64 {
        guard let head = wal.head else { throw .resetting(awaiting: wal.awaited(among: regions)) }
        let lead = currentLead
        guard append.region == lead.region else { throw .notPrimary(append.region, lead) }
        guard append.log == wal.id else { throw .logMismatch(append.region) }
        guard append.base == head else { throw .notAtHead(append, head) }
        guard append.fence == wal.fence else { throw .staleFence(current: wal.fence) }
        // Queue the entries for the sender too: it needs them if its own transaction fails to commit.
        if !frames.isEmpty {
            _ = try self.append(try appendCall(frames, to: regions, ifEpoch: nil, now: now), toWAL: true)
        }
        var next = wal
        next.head = append.head
        if append.raisesFence { next.fence &+= 1 }
        if next != wal { try store(next) }
        return next.fence
    }

    // MARK: Responses

    /// Handles a database's response: acknowledges the batch if it was applied, and sets the region's resync flag if
    /// the database differs from the log, or clears it if not (R6).
    fileprivate mutating func record(
        _ report: WALCommand.Report,
        of region: RegionID,
        in wal: WALState,
        now: Timestamp,
        version: UInt32
    ) throws(HoldfastError) -> [FailoverEvent] {
        _ = try queue(region)
        // A response to a send from before a reset says nothing about the current log.
        guard report.log == wal.id, let head = wal.head else { return [] }
        // A database commits only entries that the store has accepted. So if it is ahead of the log's head, the store
        // was rolled back, and the log must be reset (R9).
        if report.cursor.log == wal.id, report.cursor.position.index > head.index {
            return try reset(wal, nonce: report.cursor.position.tag, now: now, version: version)
        }
        var events: [FailoverEvent] = []
        if report.matchesLog, let place = report.through {
            try checkQueue(place.queue, of: region)
            // Nearly every write empties every queue, so `replayed` events would push all others out of the history.
            let isReported = version < FailoverCommand.walStopVersion
            events = try acknowledge(region, through: place.position, reportsReplay: isReported, now: now).events
        }
        events += try setNeedsResync(!report.matchesLog, of: region, now: now)
        var next = wal
        next.cursors[region] = report.matchesLog ? nil : report.cursor
        if next != wal { try store(next) }
        guard !report.matchesLog else { return events }
        return events + (try replaceIfUnfitPrimary(region, now: now, version: version))
    }

    /// Fails over from `region` if it is the primary, and its database differs from the log or is stuck (R7).
    ///
    /// If no region can take over yet, the next report or failed delivery tries again.
    mutating func replaceIfUnfitPrimary(_ region: RegionID, now: Timestamp, version: UInt32) throws(HoldfastError)
        -> [FailoverEvent]
    {
        guard region == currentLead.region else { return [] }
        return try decide(now: now, version: version) { (machine, pending) throws(FailoverError) in
            .events(try machine.replaceUnfitPrimary(pending: pending, now: now))
        }.events
    }

    // MARK: Resets

    /// The first region with queued writes or dead letters, which prevent starting and stopping the log.
    fileprivate mutating func firstBacklog(now: Timestamp) throws(HoldfastError) -> (RegionID, QueueSummary)? {
        let backlogs = try summaries(now: now).filter { $0.value.entries > 0 || $0.value.dead > 0 }
        return backlogs.min { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Ends write-ahead replication, unless a region has yet to apply entries of the log.
    fileprivate mutating func stop(_ wal: WALState, now: Timestamp, version: UInt32) throws(HoldfastError)
        -> [FailoverEvent]
    {
        if let (region, queue) = try firstBacklog(now: now) { throw .cannotStop(queue, of: region) }
        var events: [FailoverEvent] = []
        // After a restore, or a reset of a log that was in use, only the end of the reset would show which databases
        // lack entries. The backup's primary lacks entries too, if a failover has replaced it since.
        let isReplaced =
            version >= FailoverCommand.formerPrimaryMarkVersion && failover?.working.leases.awaitsPrimary == true
        if wal.head == nil, wal.isStale || wal.deployment != 0 || isReplaced {
            for region in regions where region != currentLead.region || isReplaced {
                events += try setNeedsResync(true, of: region, now: now)
            }
        }
        try removeWAL()
        return events
    }

    /// Starts a reset: gives the log a new ID, and clears its head, the queues and the resync flags (R9).
    fileprivate mutating func reset(_ old: WALState, nonce: UInt64, now: Timestamp, version: UInt32)
        throws(HoldfastError)
        -> [FailoverEvent]
    {
        var wal = WALState(store: storeID)
        // The ID is the incarnation of the entries, so it must increase. The time and the nonce keep it distinct from
        // the IDs of other stores, including copies of this one. It fits into a signed 64-bit column until the year
        // 2109.
        let time = UInt64(max(0, now.milliseconds)) << Self.nonceBits
        wal.id = max(old.id, time) &+ 1 &+ nonce % (1 << Self.nonceBits)
        wal.deployment = old.deployment
        try store(wal)
        var events: [FailoverEvent] = []
        for region in regions {
            events += try discardQueue(of: region, now: now)
            events += try setNeedsResync(false, of: region, now: now)
        }
        return events
    }

    private static var nonceBits: UInt64 { 21 }

    fileprivate func checkSkip(_ region: RegionID, _ wal: WALState) throws(HoldfastError) {
        _ = try queue(region)
        guard wal.head == nil, !wal.isStale else { throw .cannotSkip(region, "no reset is running") }
        guard regions.contains(where: { $0 != region && !wal.skipped.contains($0) }) else {
            throw .cannotSkip(region, "the log needs at least one database to continue from")
        }
    }

    /// Stores the progress of a reset, and finishes it once the database of every region that is not skipped follows
    /// the new log (R9).
    fileprivate mutating func continueReset(_ wal: WALState, now: Timestamp, version: UInt32) throws(HoldfastError)
        -> [FailoverEvent]
    {
        var wal = wal
        let needed = regions.filter { !wal.skipped.contains($0) }
        if wal.deployment == 0, needed.allSatisfy({ wal.cursors[$0] != nil }) {
            // A new store adopts the deployment ID that the databases have. If they disagree, one of them belongs to
            // another deployment, and only an operator can know which.
            let deployments = Set(needed.compactMap { wal.cursors[$0]?.deployment }).subtracting([0])
            if deployments.count <= 1 { wal.deployment = deployments.first ?? wal.id }
        }
        let claimed = wal.cursors.filter { $0.value.log == wal.id && regions.contains($0.key) }.mapValues(\.position)
        guard wal.awaited(among: regions).isEmpty,
            let head = claimed.values.max(by: { ($0.index, $0.tag) < ($1.index, $1.tag) })
        else {
            try store(wal)
            return []
        }
        let advanced = regions.filter { claimed[$0] == head }
        (wal.head, wal.skipped) = (head, [])
        wal.cursors = wal.cursors.filter { !advanced.contains($0.key) }
        try store(wal)
        var events: [FailoverEvent] = []
        for region in regions {
            events += try setNeedsResync(!advanced.contains(region), of: region, now: now)
            markDirty(try queue(region))
        }
        let promotion = try decide(now: now, version: version) { (machine, _) throws(FailoverError) in
            .events(try machine.promote(oneOf: advanced, now: now))
        }
        return events + promotion.events
    }
}

extension WALState {
    /// Whether a region counts as stuck for a failover, in a log with this command version.
    static func isStuck(after attempts: UInt32, version: UInt32) -> Bool {
        version >= FailoverCommand.stuckVersion && attempts >= stuckAttempts
    }
}
