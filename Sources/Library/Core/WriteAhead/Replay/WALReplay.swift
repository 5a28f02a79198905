internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The replay of a write-ahead log to one region: it delivers entries, and probes and claims the region's database.
///
/// ``RegionReplay`` creates it when it first sees a log. While there is one, ``step(_:in:)`` runs in place of
/// ``ReplayLoop/step()``. The pace, the backoff and the handling of failed sends stay those of the loop.
struct WALReplay {
    typealias Snapshot = RegionReplay.Snapshot

    /// The log in a snapshot of the queue.
    struct Log: Sendable {
        let state: WALState
        /// Whether the region is the primary; set only if it needs a resync.
        var isPrimary = false
    }

    /// The interval between two probes of a database, which bounds how long a restored one goes unnoticed.
    private static let probeMilliseconds: Int64 = 1000
    /// The interval between attempts to switch a region's database to the new log during a reset; it is short because
    /// all writes are blocked until the reset ends.
    private static let claimMilliseconds: Int64 = 200

    let link: DatabaseLink
    /// The number of the queue to which `probedAt` and `blockage` refer.
    private var queue: UInt32?
    /// When the region's database was last compared with the log.
    private var probedAt: Int64?
    var blockage: Blockage?

    init(_ replay: RegionReplay) { link = DatabaseLink(replay) }

    var replay: RegionReplay { link.replay }
    var queues: any ReplayQueues { replay.queues }
    var region: RegionID { replay.region }
    var elapsed: Int64 { replay.elapsed }
    private var samples: SampleExchange { link.samples }

    /// Adds the write-ahead log, if there is one, to a snapshot, and imposes its rules on the delivery.
    static func addLog(to snapshot: inout Snapshot, of region: RegionID, _ view: borrowing StoreView)
        throws(HoldfastError)
    {
        guard let state = try view.wal() else { return }
        snapshot.log = Log(state: state)
        // Every database must apply every entry of a write-ahead log, so none may become a dead letter.
        (snapshot.settings.attemptsMax, snapshot.settings.exhaustion) = (nil, .halt)
        // The attempts make a region count as stuck. A 500 from a proxy, or from the timeout of an HTTP server, does not
        // show that the region cannot apply the entry.
        snapshot.countedRejection = HoldfastError.notAppliedMarker
        // A database that is down fails like one that rejects an entry, and no heartbeat ends that backoff.
        snapshot.settings.backoffMaxMilliseconds = min(snapshot.settings.backoffMaxMilliseconds, 1000)
        if snapshot.row.needsResync {
            let statuses = try MachineRows.load([region], rows: try view.machineRows()).regions
            snapshot.log?.isPrimary = statuses.contains(where: \.role.isActingPrimary)
        }
    }

    /// Discards what a new snapshot makes obsolete; it also runs after write-ahead replication has been stopped.
    mutating func review(_ snapshot: Snapshot) {
        if queue != snapshot.row.number {
            queue = snapshot.row.number
            probedAt = nil
            blockage = nil
        }
        reviewBlockage(snapshot)
        replay.probes?.areHeartbeats.withLock { $0 = snapshot.log == nil }
    }

    /// Runs one iteration of the replay: claims the database, probes it, or delivers a batch.
    mutating func step(_ wal: WALState, in loop: ReplayLoop) async throws(HoldfastError) {
        let snapshot = loop.snapshot
        // A log without a head is being reset. That blocks all writes, so take part in it even if the replay is paused.
        guard let head = wal.head else { return try await claimDatabase(for: wal, snapshot) }
        if snapshot.row.entries == 0, !snapshot.row.isPaused { return try await probe(wal, at: head, snapshot) }
        // If the database has diverged from the log, one entry is enough to find out whether it has been replaced.
        let entriesMax = snapshot.row.needsResync ? 1 : Int.max
        guard let reading = try await loop.waitOrRead(entriesMax: entriesMax) else { return }
        try await deliver(loop.batch(of: reading.head), of: wal, in: loop)
    }

    /// Sends a batch of log entries, and acts on the database's response.
    private mutating func deliver(_ batch: ReplayBatch, of wal: WALState, in loop: ReplayLoop)
        async throws(HoldfastError)
    {
        let (target, response) = (try link.walTarget(), Lock<WALResponse?>(nil))
        let entries = try batch.entries.map(\.write).map(WALEntry.init)
        await samples.waitUntilDeliveryAllowed(to: region, by: queues.source.polling)
        let check = samples.pendingSample(for: region, reaching: entries.last?.position.index ?? 0)
        var delivery = WALDelivery(to: region, log: wal.id, .entries(entries))
        delivery.primarySample = check?.sample
        let attempt = await loop.attemptSend(batch) { [delivery] in
            let received = try await delivery.send(to: target, for: batch)
            response.withLock { $0 = received }
        }
        samples.record(response.withLock { $0 }, from: region, for: check)
        guard case .delivered = attempt.outcome, let response = response.withLock({ $0 }) else {
            noteBlockage(afterFailed: attempt, wal)
            return try await loop.handleFailure(of: attempt, batch: batch)
        }
        let through = FailoverCommand.QueuePlace(queue: batch.queue, position: batch.through)
        try await reportResponse(response, through: through, wal: wal, snapshot: loop.snapshot)
        guard response.matchesLog else { return loop.wait.begin(Self.probeMilliseconds, for: nil, at: elapsed) }
        await loop.recordDelivery(batch, attempt)
        replay.clearStoreError()
        loop.updateThroughput(of: batch.entries.count, sentAt: attempt.started)
    }

    /// Checks that the database of an idle region has applied the whole log (rule R6).
    ///
    /// It does so once per second, and whenever the region has a sample of rows to compute.
    private mutating func probe(_ wal: WALState, at head: WALPosition, _ snapshot: Snapshot)
        async throws(HoldfastError)
    {
        let left = probedAt.map { $0 + Self.probeMilliseconds - elapsed } ?? 0
        let check = samples.pendingSample(for: region, reaching: head.index)
        guard left <= 0 || check != nil else {
            return await replay.waitForChange(after: snapshot.version, atMost: left)
        }
        let response = try await link.exchange(WALDelivery(to: region, log: wal.id, .probe(head)), with: check)
        probedAt = elapsed
        guard let response else {
            return noteBlockage(afterProbeError: replay.status.withLock { $0.lastError }, wal)
        }
        try await reportResponse(response, through: nil, wal: wal, snapshot: snapshot)
    }

    /// Takes one step of a reset of the write-ahead log for this region (rule R9).
    ///
    /// It reads which log the region's database follows, switches the database to the new log ID, and reports the
    /// result to the store.
    private func claimDatabase(for wal: WALState, _ snapshot: Snapshot) async throws(HoldfastError) {
        guard !wal.isStale else {
            replay.log(.notice, "The store was restored, so its write-ahead log is reset")
            try await queues.commit(.wal(.reset(ifLog: wal.id, nonce: .random(in: 0 ... .max))))
            return
        }
        var cursor = try await link.exchange(WALDelivery(to: region, log: wal.id, .read))?.cursor
        if let read = cursor, read.log != wal.id, wal.deployment != 0, !wal.isForeign(read) {
            let claim = WALDelivery.Content.claim(replacing: read.log, deployment: wal.deployment)
            cursor = try await link.exchange(WALDelivery(to: region, log: wal.id, claim))?.cursor
        }
        // Report the database's cursor if it has changed. Report an unchanged one only if that may complete the reset,
        // which happens when a region that the reset was waiting for has been removed.
        let regions = queues.regions
        let isComplete =
            wal.deployment == 0 && regions.allSatisfy { wal.cursors[$0] != nil || wal.skipped.contains($0) }
        if let cursor, cursor != wal.cursors[region] || isComplete || wal.awaited(among: regions).isEmpty {
            try await queues.commit(.wal(.claimed(region, log: wal.id, cursor)))
        }
        await replay.waitForChange(after: snapshot.version, atMost: Self.claimMilliseconds)
    }

    /// Reports a database's response to the store, unless it would change nothing, because on replicas each command
    /// costs a Raft entry.
    private mutating func reportResponse(
        _ response: WALResponse,
        through: FailoverCommand.QueuePlace?,
        wal: WALState,
        snapshot: Snapshot
    ) async throws(HoldfastError) {
        probedAt = elapsed
        noteBlockage(reportedIn: response, wal)
        let isMarked = snapshot.row.needsResync
        var cursor = response.cursor
        if response.corruption != nil { cursor.position.tag = WALPosition.corruptTag }
        let isNews =
            response.matchesLog
            ? through != nil || isMarked
            : !isMarked || cursor != wal.cursors[region] || snapshot.log?.isPrimary == true
        // A database that is ahead of the log's head suggests that the store was rolled back. But the head may have
        // advanced since this task read it, so report the response and let the store decide.
        let isAhead = cursor.log == wal.id && cursor.position.index > wal.head?.index ?? 0
        if !response.matchesLog {
            var seen = wal
            seen.cursors[region] = cursor
            let cause = response.corruption.map { " The error was: \($0)" } ?? ""
            let reason = "The region needs a resync. Its database \(seen.diagnosis(of: region)).\(cause)"
            replay.status.withLock { $0.lastError = reason }
            if !isMarked {
                replay.log(.error, "The region's database differs from the log", ["holdfast.error": "\(reason)"])
            }
        }
        guard isNews || isAhead else { return }
        let report = WALCommand.Report(log: wal.id, cursor: cursor, matchesLog: response.matchesLog, through: through)
        try await queues.commit(.wal(.report(region, report)))
    }
}
