extension FailoverMachine {
    /// Readmits a region that has caught up, as a healthy secondary.
    ///
    /// If the region is a healthy secondary already, only its last-seen time is updated, and there is no event. `force`
    /// skips the checks of the region's health, its backlog and its resync flag, but cannot readmit the acting primary.
    /// Outstanding writes stay in the queue, and the resync flag stays set until it is cleared.
    ///
    /// - Parameters:
    ///   - region: The region to readmit.
    ///   - maximumPending: The highest acceptable number of outstanding writes; the queue of a live region is hardly
    ///     ever empty.
    ///   - force: Whether to readmit the region in spite of its state and its missing writes.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: `readmitted`, with `forced` when only `force` made it possible.
    /// - Throws: In this order ``FailoverError/Code-swift.struct/staleEpoch``,
    ///   ``FailoverError/Code-swift.struct/unknownRegion``, ``FailoverError/Code-swift.struct/illegalTransition`` for
    ///   the acting primary and for a suspect or failed region, ``FailoverError/Code-swift.struct/replayPending`` and
    ///   ``FailoverError/Code-swift.struct/needsResync``.
    public mutating func readmit(
        _ region: RegionID,
        maximumPending: UInt64 = 0,
        force: Bool = false,
        ifEpoch: UInt64? = nil,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        try checkEpoch(ifEpoch)
        let index = try find(region)
        let status = regions[index]
        guard !status.role.isActingPrimary else {
            throw .illegalTransition(
                status,
                attempted: "readmit",
                "It is the acting primary; promote another region before this one can become a secondary."
            )
        }
        let isMember = status.role == .secondary && status.state == .healthy
        let obstacle =
            isMember ? nil : readmissionError(for: status, pending[region] ?? .empty, maximumPending: maximumPending)
        if let obstacle, !force { throw obstacle }

        advance(to: now)
        regions[index] = RegionStatus(region: region, role: .secondary, state: .healthy, lastSeen: time)
        assertInvariants()
        guard !isMember else { return [] }
        return [FailoverEvent(kind: .readmitted(forced: obstacle != nil), at: time, region: region)]
    }

    /// The `maximumPending` to recommend for a region with a queue of `entries` writes.
    ///
    /// Under load the queue is never empty, so the result is twice the current backlog, and at least 1,000.
    package static func advisedMaximumPending(_ entries: UInt64) -> UInt64 { max(1000, 2 * entries) }

    /// The reason why a region cannot be readmitted without force; nil if there is none.
    private func readmissionError(for status: RegionStatus, _ queue: QueueSummary, maximumPending: UInt64)
        -> FailoverError?
    {
        guard status.state.isLive else {
            return .illegalTransition(
                status,
                attempted: "readmit",
                "Wait for its heartbeat, or force if you know that it is alive."
            )
        }
        guard queue.entries <= maximumPending else {
            return .replayPending(
                status.region,
                count: queue.entries,
                "Let its replay finish, accept up to \(queue.entries) with maximumPending, or force."
            )
        }
        guard !queue.needsResync else { return .needsResync(status.region, ", or force.") }
        return nil
    }

    /// Replaces the configuration, and adds and removes regions accordingly.
    ///
    /// A new region is a healthy secondary and counts as seen now. The other regions keep their role, state and
    /// last-seen time, even if `local` has changed. The caller must add and remove the queues that the event names. The
    /// outstanding writes of a removed region are lost.
    ///
    /// - Parameters:
    ///   - new: The complete new configuration.
    ///   - force: Whether to remove regions that have queued writes or dead letters.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: `configured`, with the regions in byte order; no event if `new` equals the current configuration.
    /// - Throws: In this order ``FailoverError/Code-swift.struct/staleEpoch``,
    ///   ``FailoverError/Code-swift.struct/invalidConfiguration``,
    ///   ``FailoverError/Code-swift.struct/illegalTransition`` if the acting primary would be removed, or if the lease
    ///   duration or the successor's eligibility would change during a pending change of primary, and
    ///   ``FailoverError/Code-swift.struct/replayPending`` for the first region, in byte order, that would be removed
    ///   with queued writes or dead letters.
    public mutating func configure(
        _ new: FailoverConfiguration,
        force: Bool = false,
        ifEpoch: UInt64? = nil,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        try checkEpoch(ifEpoch)
        try new.validate()
        let new = new.ofExisting
        let wanted = Set(new.regions)
        let kept = regions.filter { wanted.contains($0.region) }
        let removed = regions.filter { !wanted.contains($0.region) }
        try checkRemoval(of: removed, force: force, pending: pending)
        try checkClosing(allows: new)

        advance(to: now)
        guard new != configuration else { return [] }
        if new.leaseMilliseconds != configuration.leaseMilliseconds {
            let lengths = [new, configuration].map { $0.leaseMilliseconds ?? LeaseRecord.defaultMilliseconds }
            leases.longestMilliseconds = lengths.reduce(leases.longestMilliseconds, max)
        }
        let added = new.regions.filter { index(of: $0) == nil }.sorted()
        let fresh = added.map { RegionStatus(region: $0, role: .secondary, state: .healthy, lastSeen: time) }
        regions = (kept + fresh).sorted { $0.region < $1.region }
        leases.heardSincePromotion?.formIntersection(wanted)
        configuration = new
        assertInvariants()
        return [FailoverEvent(kind: .configured(added: added, removed: removed.map(\.region)), at: time)]
    }

    private func checkRemoval(
        of removed: [RegionStatus],
        force: Bool,
        pending: [RegionID: QueueSummary]
    ) throws(FailoverError) {
        for status in removed where status.role.isActingPrimary {
            throw .illegalTransition(
                status,
                attempted: "configure",
                "It is the acting primary and cannot be removed; promote another region first."
            )
        }
        guard !force else { return }
        for status in removed {
            let queue = pending[status.region] ?? .empty
            let (sum, overflow) = queue.entries.addingReportingOverflow(queue.dead)
            let count = overflow ? UInt64.max : sum
            guard count == 0 else {
                throw .replayPending(
                    status.region,
                    count: count,
                    "Let its replay finish and settle its dead letters, or force, which loses them."
                )
            }
        }
    }
}
