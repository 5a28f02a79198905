private import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// How the replay notices a primary that sends heartbeats, but confirms no writes. That is only reported, and causes no
// failover: a long migration looks the same, and would start again in the successor.

extension RegionReplay {
    /// Evidence that a region cannot confirm writes, which holds until the log grows.
    struct Blockage {
        /// When it began, on the clock of ``RegionReplay/elapsed``.
        var since: Int64
        var head: WALPosition?
    }

    /// Records what the region's own writer has measured, so the age survives a restart of the store or a new leader.
    func noteBlockage(reportedIn response: WALResponse, _ wal: WALState, _ progress: inout Progress) {
        progress.blockage = response.blockedMilliseconds.map { Blockage(since: elapsed - Int64($0), head: wal.head) }
    }

    /// Records a failed probe.
    ///
    /// If a region has several processes, the probe can reach one that waits for the position row, while the blocked
    /// one holds that row and sends the heartbeats.
    func noteBlockage(afterProbeError error: String?, _ wal: WALState, _ progress: inout Progress) {
        let cannotCommit = error?.contains(HoldfastError.cannotCommitMarker) == true
        progress.blockage = cannotCommit ? progress.blockage ?? Blockage(since: elapsed, head: wal.head) : nil
    }

    /// Records a failed delivery.
    ///
    /// A delivery can hang behind another process too, and a new primary confirms nothing until it has applied its queue.
    /// A wrong or unreachable address, however, does not keep the primary from confirming writes.
    func noteBlockage(afterFailed attempt: Attempt, _ wal: WALState, _ progress: inout Progress) {
        guard let error = attempt.outcome.failure else { return }
        var hasHung = attempt.milliseconds >= Self.responseMilliseconds
        if case .unavailable(let cause) = attempt.outcome, cause.isUnreachable { hasHung = false }
        let isBlocked = hasHung || error.contains(HoldfastError.notAppliedMarker)
        progress.blockage = isBlocked ? progress.blockage ?? Blockage(since: attempt.started, head: wal.head) : nil
    }

    /// Discards evidence that is out of date, and publishes the age of what remains.
    func reviewBlockage(_ snapshot: Snapshot, _ progress: inout Progress) {
        if let blockage = progress.blockage,
            blockage.head != snapshot.wal?.head || snapshot.row.isPaused || !isHealthyPrimary
        {
            progress.blockage = nil
        }
        publish(blockedMilliseconds: progress.blockage.map { elapsed - $0.since })
    }

    func publish(blockedMilliseconds age: Int64?) {
        let previous = status.withLock { Swift.exchange(&$0.blockedMilliseconds, with: age) }
        if age != previous { metrics.blocked(milliseconds: age ?? 0) }
    }

    /// A primary without heartbeats is reported as silent instead.
    private var isHealthyPrimary: Bool {
        guard let status = try? (queues as? any ControlTarget)?.machine?.status(of: region) else { return false }
        return status.role.isActingPrimary && status.state == .healthy
    }
}
