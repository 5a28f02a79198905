internal import HoldfastCore
internal import RegionFailover

/// The failure detector's reporting policy: decides when this member proposes how long each region has been silent.
///
/// Silence counts only while members can report to the log. After a gap in the reports, for example because etcd or
/// this machine stalled, every region's silence restarts from zero. An outage of the log therefore does not make
/// healthy regions suspect.
struct RegionWatch {
    /// When any member last reported the regions' silences to the log, as of the last call of `silencesToReport`.
    private var reportedAt: Timestamp?
    /// When the last gap in the members' reports ended; a region's silence before that time does not count.
    private var gapEnd: Timestamp?

    /// Returns how long each region has gone without a heartbeat, if this member should report that to the log now.
    ///
    /// A report always covers all regions. Otherwise, if it reached the log late, the delay would count as silence for
    /// the regions that it omits.
    ///
    /// - Parameters:
    ///   - machine: The state of the deployment, as far as this member has applied the log.
    ///   - heard: How long ago this member last heard from each region, in milliseconds.
    ///   - now: The log's time.
    ///   - isLeading: Whether this member is the leader. Only the leader's report can make a region suspect.
    /// - Returns: The silences to propose; nil if no report is due.
    mutating func silencesToReport(
        _ machine: FailoverMachine,
        heard: [RegionID: Int64],
        now: Timestamp,
        isLeading: Bool
    ) -> [FailoverCommand.RegionSilence]? {
        let suspectAfter = machine.configuration.suspectAfterMilliseconds
        let lastReported = machine.snapshot.lastTick
        let sinceReport = lastReported.map { now.milliseconds(since: $0) } ?? .max
        let isInGap = detectReportingGap(
            lastReported: lastReported,
            sinceReport: sinceReport,
            now: now,
            longest: max(suspectAfter / 2, 1)
        )
        var isDue = isLeading && (isInGap || sinceReport >= suspectAfter / 8)
        let silences = machine.statuses.map { status in
            let known = max(0, now.milliseconds(since: status.lastSeen))
            let sinceGap = gapEnd.map { max(0, now.milliseconds(since: $0)) } ?? .max
            let silence = min(known, heard[status.region] ?? .max, sinceGap)
            // This member has news if it measures a shorter silence than the log shows. Ignore a small difference,
            // which may be due to clock skew between the members.
            let isNews = known - silence > suspectAfter / 100
            isDue = isDue || isNews && known >= suspectAfter / 4
            let isLive = status.state == .healthy || status.state == .recovering
            isDue = isDue || isLeading && isLive && silence >= suspectAfter
            // If this member has no newer heartbeat than the log, overstate the silence, so that the region's last-seen
            // time stays unchanged. An exact value would be stale when it reached the log, and each report would move
            // the last-seen time forward by its own latency.
            let reported = isNews ? silence : silence + suspectAfter / 8
            return FailoverCommand.RegionSilence(
                status.region,
                milliseconds: isLeading ? reported : min(reported, suspectAfter - 1)
            )
        }
        // While there is a gap in the reports, only the leader may report; the other members wait until it has.
        return isDue && (isLeading || !isInGap) ? silences : nil
    }

    /// Detects gaps in which no member could report to the log; returns true during a gap.
    ///
    /// A gap is also detected in retrospect, from the time between two reports, because a delayed report may have ended
    /// it since the previous call.
    private mutating func detectReportingGap(
        lastReported: Timestamp?,
        sinceReport: Int64,
        now: Timestamp,
        longest: Int64
    ) -> Bool {
        if let lastReported, let reportedAt, lastReported.milliseconds(since: reportedAt) >= longest {
            gapEnd = lastReported
        }
        reportedAt = lastReported
        guard sinceReport >= longest else { return false }
        gapEnd = now
        return true
    }
}
