internal import HoldfastPlatform
internal import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Relays writes from an outbox to the queues, including those left by a crash.
///
/// It also watches for signs that the database was restored from a backup, or copied from another region.
final class OutboxRelay: RegionWorker {
    /// The retry delay after a failure, which is also the polling interval for the writes of other processes.
    private static let pauseMilliseconds: Int64 = 200
    /// The interval between checks for gaps in the writes that this database has applied, and the longer interval after
    /// a failed check, since the table `holdfast_applied` may not exist.
    private static let (auditMilliseconds, failedAuditMilliseconds): (Int64, Int64) = (1000, 60_000)

    let failure = Lock<(any Error)?>(nil)
    let stop = WorkerStop()
    /// The writes of other regions that the database lacks, as of the last gap check.
    let gaps = Lock<[AppliedGap]>([])
    /// Signalled after each successful pass over the outbox.
    private let passes = QueueSignal()
    /// Rises before and after each renumbering of the outbox.
    private let renumberings = Lock(0)
    private let region: RegionID
    private let others: [RegionID]
    private let query: RegionService.Query
    private let append: @Sendable ([OutstandingWrite], [RegionID]) async throws -> Void
    private let logger: Logger
    let time: any TimeSource
    /// The last wall-clock time at which the outbox was known to belong to this region; initially the start time.
    ///
    /// It is compared with the times that ``OutboxTable`` stores, so it comes from the system's clock.
    private let ownedAt = Lock(System.wallMilliseconds)
    /// The adaptive batch size; large batches amortise the round trip to a controller in another region.
    private let growth = Lock(BatchGrowth(from: OutboxTable.writesMax))

    init(
        _ region: RegionID,
        to others: [RegionID],
        _ query: @escaping RegionService.Query,
        _ logger: Logger,
        time: any TimeSource,
        append: @escaping @Sendable ([OutstandingWrite], [RegionID]) async throws -> Void
    ) {
        (self.region, self.others, self.query, self.logger, self.append) = (region, others, query, logger, append)
        self.time = time.polling
    }

    func isDrained() async throws -> Bool { try await query("SELECT 'x' FROM holdfast_outbox LIMIT 1").isEmpty }

    /// Waits until the writes that the outbox has now are in the queues; returns false if `deadline` comes first.
    func waitUntilRelayed(by deadline: Deadline) async throws -> Bool {
        let newest =
            "SELECT incarnation || ', ' || sequence FROM holdfast_outbox ORDER BY incarnation DESC, sequence DESC"
        guard let last = try await query(newest + " LIMIT 1").first else { return true }
        let renumberings = renumberings.withLock { $0 }
        stop.wakeUps.wake(region)
        while true {
            let version = passes.version(of: region)
            let isRelayed = try await query(
                "SELECT 'x' FROM holdfast_outbox WHERE (incarnation, sequence) <= (\(last)) LIMIT 1"
            ).isEmpty
            // A repair gives the writes higher numbers.
            guard renumberings == self.renumberings.withLock({ $0 }) else {
                return try await waitUntilRelayed(by: deadline)
            }
            if isRelayed { return true }
            try Task.checkCancellation()
            guard !deadline.isReached else { return false }
            let left = min(deadline.millisecondsLeft, Self.pauseMilliseconds)
            await passes.wait(for: region, after: version, atMost: left, by: time)
        }
    }

    func work() async {
        let outage = LogThrottle()
        var nextAudit = Deadline(after: 0, on: time)
        while !Task.isCancelled {
            let (version, isLast) = (stop.wakeUps.version(of: nil), stop.wakeUps.isEnded)
            if nextAudit.isReached {
                let isAudited = await checkForGaps()
                nextAudit = Deadline(after: isAudited ? Self.auditMilliseconds : Self.failedAuditMilliseconds, on: time)
            }
            do {
                let hasMoved = try await relay()
                failure.withLock { $0 = nil }
                if outage.end() { logger.notice("The outbox relay has recovered") }
                passes.wake(region)
                if hasMoved { continue }
                if isLast { return }
                await stop.wakeUps.wait(for: nil, after: version, atMost: Self.pauseMilliseconds, by: time)
            } catch {
                failure.withLock { $0 = error }
                if outage.admit() != nil {
                    warn(
                        "The relay cannot append to the queues; the writes stay in the outbox, and it will retry",
                        error
                    )
                }
                if isLast { return }
                try? await time.sleep(milliseconds: Self.pauseMilliseconds)
            }
        }
    }

    /// Repairs the outbox if necessary, and appends its oldest writes to the queues; returns whether more may be
    /// waiting.
    private func relay() async throws -> Bool {
        let now = System.wallMilliseconds
        let copied = try await OutboxRepair.takeOwnership(for: region, ownedAt: ownedAt.withLock { $0 }, query: query)
        ownedAt.withLock { $0 = now }
        if copied > 0 {
            logger.warning(
                "The database is a copy from another region; the writes in its outbox were moved to holdfast_outbox_copied",
                metadata: ["holdfast.region": "\(region)", "holdfast.entries": "\(copied)"]
            )
        }
        do {
            return try await relayOldestBatch()
        } catch let error as HoldfastError where error.code == .identityConflict {
            guard error.field == HoldfastError.outboxField, let first = error.identity else { throw error }
            renumberings.withLock { $0 += 1 }
            defer { renumberings.withLock { $0 += 1 } }
            try await OutboxRepair.renumber(first.incarnation, from: first.sequence, query: query)
            warn("The database or the store was restored, so the regions may differ; new writes are renumbered", error)
            return true
        }
    }

    /// Moves one batch from the outbox to the queues, and adapts the size of the next; returns whether more may be
    /// waiting.
    private func relayOldestBatch() async throws -> Bool {
        let started = time.elapsedMilliseconds
        var count = 0
        do {
            try await OutboxTable.relay(from: region, writesMax: growth.withLock(\.entries), query: query) { writes in
                count = writes.count
                try await append(writes, others)
            }
        } catch  where count > OutboxTable.writesMax {
            // The failed batch was larger than the base size, and may have exceeded a body limit or a queue's limit, so
            // shrink it and retry. Any other error will recur at the base size, and is reported then.
            let now = time.elapsedMilliseconds
            growth.withLock { $0.recordFailure(count, after: now - started, at: now) }
            return true
        }
        let now = time.elapsedMilliseconds
        growth.withLock { $0.succeeded(count, after: now - started, timely: BatchGrowth.timelyMilliseconds, at: now) }
        return count > 0
    }

    /// Checks the applied writes for gaps, and logs each new one; returns false if the check failed.
    private func checkForGaps() async -> Bool {
        guard let found = try? await AppliedTable.gaps(of: others, query: query) else { return false }
        let known = gaps.withLock { exchange(&$0, with: found) }
        for gap in found where !known.contains(gap) {
            logger.warning(
                "The database lacks writes of another region; it was restored or emptied, or the writes were set aside",
                metadata: [
                    "holdfast.region": "\(region)", "holdfast.origin": "\(gap.origin)",
                    "holdfast.incarnation": "\(gap.incarnation)", "holdfast.sequences": "\(gap.sequences)",
                ]
            )
        }
        return true
    }

    private func warn(_ message: Logger.Message, _ error: any Error) {
        logger.warning(message, metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(error)"])
    }
}
