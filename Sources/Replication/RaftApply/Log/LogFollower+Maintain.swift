internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayStore

// The periodic work on the log that every member does, whether or not it leads.

extension LogFollower {
    /// The number of maintenance rounds for which the engine keeps the old versions of the reports.
    private static let historyRounds: Int64 = 60

    /// The number of maintenance rounds between deletions of old snapshots, each of which costs a request to the log.
    private static let roundsPerDiscard = 5

    /// Counts the entries from before this replica was created; only the first successful call does anything.
    func measureEarlierEntries() async throws(HoldfastError) {
        guard let start = state.growth.withLock({ $0.unmeasuredThrough }) else { return }
        var spans: [LogGrowth.Span] = []
        if let previous = try await replica.readMembers().members.first(where: { $0.report.member == options.name })?
            .report
        {
            // Entries after `start` were lost in a crash, and are counted when they are applied again.
            for var span in previous.health?.log ?? [] where spans.last?.index != start {
                span.index = min(span.index, start)
                spans.append(span)
            }
            // The previous process may have applied more entries after its last report.
            let reported = spans.last?.index ?? previous.syncedIndex
            if reported < start { spans += try await entrySpans(after: reported, through: start) }
        }
        state.growth.withLock { $0.prepend(spans) }
    }

    private func entrySpans(after first: UInt64, through last: UInt64)
        async throws(HoldfastError) -> [LogGrowth.Span]
    {
        var spans: [LogGrowth.Span] = []
        try await mappingLogErrors {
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
    func discardHistoryIfDue() async {
        let elapsed = clock.source.elapsedMilliseconds
        guard state.discarding.withLock({ $0.isDue(at: elapsed) }) else { return }
        do throws(HoldfastError) {
            let age = Self.historyRounds * min(options.maintenanceMilliseconds, 60_000)
            try await log.discardHistory(at: clock.now.time.milliseconds, olderThan: age)
            state.discarding.withLock { $0 = RetryState() }
        } catch {
            guard state.discarding.withLock({ $0.recordFailure(error, at: elapsed) }), !Task.isCancelled else {
                return
            }
            options.logger.warning(
                "The history of the log cannot be compacted, and is growing; retrying",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }

    /// Deletes this member's outdated snapshots, and forgets the sizes of the entries that the leader trims.
    func discardSnapshotsIfDue(inRound round: Int) async throws(HoldfastError) {
        guard round.isMultiple(of: Self.roundsPerDiscard) else { return }
        var retention = retention
        if let transport, let newest = try await log.newestSnapshot() {
            retention.snapshot = newest
            await transport.discardSnapshots(of: options.name, before: newest.index)
        }
        if !replica.isLeading { state.growth.withLock { $0.forgetTrimmable(retention) } }
    }
}
