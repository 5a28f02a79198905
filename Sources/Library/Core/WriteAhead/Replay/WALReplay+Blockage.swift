private import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// How the replay notices a primary that sends heartbeats, but confirms no writes. That is only reported, and causes no
// failover: a long migration looks the same, and would start again in the successor.

extension WALReplay {
    /// Evidence that a region cannot confirm writes, which holds until the log grows.
    struct Blockage {
        /// When it began, on the clock of ``RegionReplay/elapsed``.
        var since: Int64
        var head: WALPosition?
    }

    /// Records what the region's own writer has measured, so the age survives a restart of the store or a new leader.
    mutating func noteBlockage(reportedIn response: WALResponse, _ wal: WALState) {
        blockage = response.blockedMilliseconds.map { Blockage(since: elapsed - Int64($0), head: wal.head) }
    }

    /// Records a failed probe.
    ///
    /// If a region has several processes, the probe can reach one that waits for the position row, while the blocked
    /// one holds that row and sends the heartbeats.
    mutating func noteBlockage(afterProbeError error: String?, _ wal: WALState) {
        let cannotCommit = error?.contains(HoldfastError.cannotCommitMarker) == true
        blockage = cannotCommit ? blockage ?? Blockage(since: elapsed, head: wal.head) : nil
    }

    /// Records a failed delivery.
    ///
    /// A delivery can hang behind another process too, and a new primary confirms nothing until it has applied its queue.
    /// A wrong or unreachable address, however, does not keep the primary from confirming writes.
    mutating func noteBlockage(afterFailed attempt: ReplaySend.Attempt, _ wal: WALState) {
        guard let error = attempt.outcome.failure else { return }
        var hasHung = attempt.milliseconds >= DatabaseLink.responseMilliseconds
        if case .unavailable(let cause) = attempt.outcome, cause.isUnreachable { hasHung = false }
        let isBlocked = hasHung || error.text.contains(HoldfastError.notAppliedMarker)
        blockage = isBlocked ? blockage ?? Blockage(since: attempt.started, head: wal.head) : nil
    }

    /// Discards evidence that is out of date, and publishes the age of what remains.
    mutating func reviewBlockage(_ snapshot: Snapshot) {
        if let known = blockage,
            known.head != snapshot.log?.state.head || snapshot.row.isPaused || !isHealthyPrimary
        {
            blockage = nil
        }
        publish(blockedMilliseconds: blockage.map { elapsed - $0.since })
    }

    func publish(blockedMilliseconds age: Int64?) {
        let previous = replay.status.withLock { Swift.exchange(&$0.blockedMilliseconds, with: age) }
        if age != previous { replay.metrics.blocked(milliseconds: age ?? 0) }
    }

    /// A primary without heartbeats is reported as silent instead.
    private var isHealthyPrimary: Bool {
        guard let status = try? (queues as? any ControlTarget)?.machine?.status(of: region) else { return false }
        return status.role.isActingPrimary && status.state == .healthy
    }
}
