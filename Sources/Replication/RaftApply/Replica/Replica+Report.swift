internal import Holdfast
private import Logging
internal import Platform
internal import RegionFailover
package import ReplayStore

// The exchange of reports between the members. Nothing in it waits for the disk.

/// What the last maintenance round has learned about the store.
struct StoreStatus: Sendable {
    /// The highest applied log index that has been synced to disk.
    var synced: UInt64
    var digests: [UInt64: String] = [:]
    var space: ReplicaSpace?
    /// Since when the current round has been working on the store; nil if it is not.
    var busySince: Int64?
}

extension Replica {
    /// The number of maintenance rounds for which the engine keeps the old versions of the reports.
    private static let historyRounds: Int64 = 60
    /// How long a maintenance round may wait for the disk before the member reports without it.
    private static let stallMilliseconds: Int64 = 1000

    /// Reports in place of the maintenance rounds while they wait for the disk, until the task is cancelled.
    ///
    /// The other members thus learn what is wrong with this one, and it learns whether one of them can take over.
    func reportWhileStalled(_ status: Lock<StoreStatus>) async {
        while (try? await clock.source.sleep(milliseconds: Self.stallMilliseconds)) != nil {
            let (stored, now) = (status.withLock { $0 }, clock.source.elapsedMilliseconds)
            guard now - (stored.busySince ?? now) >= Self.stallMilliseconds else { continue }
            // The maintenance round meets the same error once the disk responds, and handles it.
            _ = try? await exchangeReports(stored)
        }
    }

    /// Publishes this member's report, and returns those of all members.
    func exchangeReports(_ stored: StoreStatus) async throws(HoldfastError) -> [MemberReport] {
        if case .log(let log, _) = source { try await measureEarlierEntries(log) }
        try await engine.report(report(stored))
        reportedAt.withLock { $0 = clock.source.elapsedMilliseconds }
        let reports = try await readMembers().members.map(\.report)
        assessCondition()
        await discardHistoryWhereDue()
        return reports
    }

    private func report(_ stored: StoreStatus) -> MemberReport {
        let newest = stored.digests.max { $0.key < $1.key }
        var report = MemberReport(
            member: options.name,
            syncedIndex: stored.synced,
            digestIndex: newest?.key ?? 0,
            digest: newest?.value ?? "",
            at: clock.now.time.milliseconds,
            missingSnapshot: missingSnapshot
        )
        (report.version, report.space) = (FailoverCommand.versionMax, stored.space)
        let transfer = currentTransfer
        report.health = MemberHealth(
            wallMs: clock.source.wallMilliseconds,
            disk: stateMachine.store.disk.delay,
            isCatchingUp: !isUpToDate,
            heldIndex: transfer.index.map { max($0, stored.synced) },
            snapshotFailure: transfer.failure,
            log: growth.withLock { $0.summary }
        )
        return report
    }

    /// Reads the members' reports, and updates the log's clock and the admission of appends from them.
    @discardableResult
    package func readMembers() async throws(HoldfastError) -> MemberTable {
        let reports = try await engine.members()
        // A plug keeps the reports in memory, so a member that has just started may know only its own.
        let votesMin = if case .callbacks = source { 2 } else { 1 }
        return members.withLock { table in
            let now = clock.source.elapsedMilliseconds
            table.update(reports, now: now)
            clock.agree(on: table.agreedOffset(own: clock.source.wallMilliseconds - now, votesMin: votesMin))
            admission.withLock { $0.update(table.live) }
            return table
        }
    }

    /// By how many milliseconds a member's wall clock is ahead of the other members'; nil if that is not known.
    package func clockError(of member: MemberTable.Member, in table: MemberTable) -> Int64? {
        table.clockError(of: member, logOffset: clock.now.time.milliseconds - clock.source.elapsedMilliseconds)
    }

    /// Makes sure that the clock has the log's time, before a proposal that began at `started` gets its timestamp.
    func confirmTime(since started: Int64) async throws(HoldfastError) {
        // Only the first command of the log may use the wall clock, not the first one of an empty replica.
        if case .log = source, end.withLock({ $0 == nil }), stateMachine.applied.index == 0 {
            let present = try await engine.barrier()
            end.withLock { $0 = $0 ?? present }
            try await waitForPresent(since: started)
        }
        // After all members were down, the log's time must jump before the first write. Otherwise that write would seem
        // to be as old as the outage.
        guard clock.source.wallMilliseconds - clock.now.time.milliseconds > 2000 else { return }
        if let readAt = members.withLock({ $0.readAt }), clock.source.elapsedMilliseconds - readAt < 100 { return }
        try await readMembers()
    }

    // MARK: The size of the log

    /// Counts the entries from before this replica was created; only the first successful call does anything.
    private func measureEarlierEntries(_ log: any ReplicatedLog) async throws(HoldfastError) {
        guard let start = unmeasuredThrough.withLock({ $0 }) else { return }
        var spans: [LogGrowth.Span] = []
        if let previous = try await readMembers().members.first(where: { $0.report.member == options.name })?.report {
            // Entries after `start` were lost in a crash, and are counted when they are applied again.
            for var span in previous.health?.log ?? [] where spans.last?.index != start {
                span.index = min(span.index, start)
                spans.append(span)
            }
            // The previous process may have applied more entries after its last report.
            let reported = spans.last?.index ?? previous.syncedIndex
            if reported < start { spans += try await entrySpans(of: log, after: reported, through: start) }
        }
        guard unmeasuredThrough.withLock({ $0.take() }) != nil else { return }
        growth.withLock { $0.prepend(spans) }
    }

    private func entrySpans(of log: any ReplicatedLog, after first: UInt64, through last: UInt64)
        async throws(HoldfastError) -> [LogGrowth.Span]
    {
        var spans: [LogGrowth.Span] = []
        try await reading {
            for try await delivery in log.entries(after: first) {
                guard case .entries(let entries) = delivery else { return }
                spans += entries.filter { $0.index <= last }.map(LogGrowth.Span.init)
                if entries.contains(where: { $0.index >= last }) { return }
            }
        }
        return spans
    }

    /// Lets the engine discard old reports.
    ///
    /// Every member does this, because there are reports even without a leader.
    private func discardHistoryWhereDue() async {
        let elapsed = clock.source.elapsedMilliseconds
        guard case .log(let log, _) = source, discarding.withLock({ $0.isDue(at: elapsed) }) else { return }
        do throws(HoldfastError) {
            let age = Self.historyRounds * min(options.maintenanceMilliseconds, 60_000)
            try await log.discardHistory(at: clock.now.time.milliseconds, olderThan: age)
            discarding.withLock { $0 = RetryState() }
        } catch {
            guard discarding.withLock({ $0.failed(error, at: elapsed) }), !Task.isCancelled else { return }
            options.logger.warning(
                "The history of the log cannot be compacted, and is growing; retrying",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }
}
