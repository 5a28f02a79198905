internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The replay's side of write-ahead replication: delivering entries, and probing and claiming a region's database.

extension RegionReplay {
    /// The interval between two probes of a database, which bounds how long a restored one goes unnoticed.
    private static let probeMilliseconds: Int64 = 1000
    /// The interval between attempts to switch a region's database to the new log during a reset; it is short because
    /// all writes are blocked until the reset ends.
    private static let claimMilliseconds: Int64 = 200
    static let responseMilliseconds: Int64 = 5000

    private var samples: SampleExchange { queues.consumers.samples }

    /// Sends a batch of log entries, and acts on the database's response.
    func deliver(_ batch: ReplayBatch, of wal: WALState, _ snapshot: Snapshot, _ progress: inout Progress)
        async throws(HoldfastError)
    {
        let (target, response) = (try walTarget(), Lock<WALResponse?>(nil))
        let entries = try batch.entries.map(\.write).map(WALEntry.init)
        await samples.waitUntilDeliveryAllowed(to: region, by: queues.source.polling)
        let check = samples.pendingSample(for: region, reaching: entries.last?.position.index ?? 0)
        var delivery = WALDelivery(to: region, log: wal.id, .entries(entries))
        delivery.primarySample = check?.sample
        let attempt = await attemptSend(batch, snapshot: snapshot, progress: &progress) { [delivery] in
            let received = try await delivery.send(to: target, for: batch)
            response.withLock { $0 = received }
        }
        samples.record(response.withLock { $0 }, from: region, for: check)
        guard case .delivered = attempt.outcome, let response = response.withLock({ $0 }) else {
            noteBlockage(afterFailed: attempt, wal, &progress)
            return try await handleOutcome(of: attempt, batch: batch, snapshot: snapshot, progress: &progress)
        }
        let through = FailoverCommand.QueuePlace(queue: batch.queue, position: batch.through)
        try await reportResponse(response, through: through, wal: wal, snapshot: snapshot, progress: &progress)
        guard response.matchesLog else { return progress.wait.begin(Self.probeMilliseconds, for: nil, at: elapsed) }
        await recordDelivery(batch, attempt, &progress)
        updateThroughput(of: batch.entries.count, sentAt: attempt.started, &progress)
    }

    /// Checks that the database of an idle region has applied the whole log (rule R6).
    ///
    /// It does so once per second, and whenever the region has a sample of rows to compute.
    func probe(_ wal: WALState, at head: WALPosition, _ snapshot: Snapshot, _ progress: inout Progress)
        async throws(HoldfastError)
    {
        let left = progress.probedAt.map { $0 + Self.probeMilliseconds - elapsed } ?? 0
        let check = samples.pendingSample(for: region, reaching: head.index)
        guard left <= 0 || check != nil else { return await waitForChange(after: snapshot.version, atMost: left) }
        let response = try await exchange(WALDelivery(to: region, log: wal.id, .probe(head)), with: check)
        progress.probedAt = elapsed
        guard let response else {
            return noteBlockage(afterProbeError: status.withLock { $0.lastError }, wal, &progress)
        }
        try await reportResponse(response, through: nil, wal: wal, snapshot: snapshot, progress: &progress)
    }

    /// Takes one step of a reset of the write-ahead log for this region (rule R9).
    ///
    /// It reads which log the region's database follows, switches the database to the new log ID, and reports the
    /// result to the store.
    func claimDatabase(for wal: WALState, _ snapshot: Snapshot) async throws(HoldfastError) {
        guard !wal.isStale else {
            log(.notice, "The store was restored, so its write-ahead log is reset", [:])
            try await queues.execute(.wal(.reset(ifLog: wal.id, nonce: .random(in: 0 ... .max))))
            return
        }
        var cursor = try await exchange(WALDelivery(to: region, log: wal.id, .read))?.cursor
        if let read = cursor, read.log != wal.id, wal.deployment != 0, !wal.isForeign(read) {
            let claim = WALDelivery.Content.claim(replacing: read.log, deployment: wal.deployment)
            cursor = try await exchange(WALDelivery(to: region, log: wal.id, claim))?.cursor
        }
        // Report the database's cursor if it has changed. Report an unchanged one only if that may complete the reset,
        // which happens when a region that the reset was waiting for has been removed.
        let regions = queues.regions
        let isComplete =
            wal.deployment == 0 && regions.allSatisfy { wal.cursors[$0] != nil || wal.skipped.contains($0) }
        if let cursor, cursor != wal.cursors[region] || isComplete || wal.awaited(among: regions).isEmpty {
            try await queues.execute(.wal(.claimed(region, log: wal.id, cursor)))
        }
        await waitForChange(after: snapshot.version, atMost: Self.claimMilliseconds)
    }

    private func walTarget() throws(HoldfastError) -> any ReplayTarget {
        guard let target else { throw .needsTarget(region) }
        return target
    }

    /// Sends the region's database a read, a claim or a probe, and returns its response; nil if the exchange has
    /// failed.
    func exchange(_ delivery: WALDelivery, with check: SampleExchange.PendingSample? = nil) async throws(HoldfastError)
        -> WALResponse?
    {
        var delivery = delivery
        delivery.primarySample = check?.sample
        let (target, response) = (try walTarget(), Lock<WALResponse?>(nil))
        let outcome = await send.run(timeout: Self.responseMilliseconds, probes?.recoveryWaiter()) { [delivery] in
            let received = try await delivery.send(to: target, for: nil)
            response.withLock { $0 = received }
        }
        samples.record(response.withLock { $0 }, from: region, for: check)
        if outcome.isDelivered { await queues.recordHeartbeat(from: region) }
        guard let reason = outcome.failure else {
            _ = unverified.end()
            status.withLock { $0.lastError = nil }
            return response.withLock { $0 }
        }
        status.withLock { $0.lastError = reason }
        if unverified.admit() != nil {
            log(.warning, "The region's database cannot be verified; retrying", ["holdfast.error": "\(reason)"])
        }
        return nil
    }

    /// Reports a database's response to the store, unless it would change nothing, because on replicas each command
    /// costs a Raft entry.
    private func reportResponse(
        _ response: WALResponse,
        through: FailoverCommand.QueuePlace?,
        wal: WALState,
        snapshot: Snapshot,
        progress: inout Progress
    ) async throws(HoldfastError) {
        progress.probedAt = elapsed
        noteBlockage(reportedIn: response, wal, &progress)
        let isMarked = snapshot.row.needsResync
        var cursor = response.cursor
        if response.corruption != nil { cursor.position.tag = WALPosition.corruptTag }
        let isNews =
            response.matchesLog
            ? through != nil || isMarked
            : !isMarked || cursor != wal.cursors[region] || snapshot.isPrimary
        // A database that is ahead of the log's head suggests that the store was rolled back. But the head may have
        // advanced since this task read it, so report the response and let the store decide.
        let isAhead = cursor.log == wal.id && cursor.position.index > wal.head?.index ?? 0
        if !response.matchesLog {
            var seen = wal
            seen.cursors[region] = cursor
            let cause = response.corruption.map { " The error was: \($0)" } ?? ""
            let reason = "The region needs a resync. Its database \(seen.diagnosis(of: region)).\(cause)"
            status.withLock { $0.lastError = reason }
            if !isMarked { log(.error, "The region's database differs from the log", ["holdfast.error": "\(reason)"]) }
        }
        guard isNews || isAhead else { return }
        let report = WALCommand.Report(log: wal.id, cursor: cursor, fits: response.matchesLog, through: through)
        try await queues.execute(.wal(.report(region, report)))
    }
}
