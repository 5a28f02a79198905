// The decisions of the automatic failover, which the standalone and the replicated controller execute alike.
//
// An automatic failover is always a pending change of primary, even without leases. So a heartbeat of the primary that
// arrives after the decision still aborts it.

extension FailoverMachine {
    /// The regions that an automatic failover could promote.
    package struct AutomaticChoice: Sendable, Hashable {
        /// The candidates, best first.
        package var successors: [RegionID] = []
        /// The regions that an operator could promote, but whose requests do not seem to reach the controller.
        package var skipped: [RegionID] = []
    }

    /// What a controller does next to replace a silent primary.
    package enum AutomaticStep: Sendable, Hashable {
        /// Begins the failover, and stops granting leases.
        case close
        /// Completes the pending failover, once its wait is over.
        case promote(RegionID, closing: UInt64)
        /// Aborts the pending failover, because no region can take over any more.
        case withdraw(closing: UInt64)
    }

    /// Whether the primary is suspect, and the configuration says to replace it.
    package var needsAutomaticFailover: Bool {
        configuration.automaticFailover && regions[actingPrimaryIndex].state == .suspect
    }

    /// The next step of the automatic failover; nil if there is nothing to do.
    package func automaticStep(_ choice: AutomaticChoice) -> AutomaticStep? {
        let successor = needsAutomaticFailover ? choice.successors.first : nil
        guard let closing = leases.closing, !closing.isHandover else { return successor == nil ? nil : .close }
        guard closing.kind == .automaticFailover else { return nil }
        return successor.map { .promote($0, closing: closing.number) } ?? .withdraw(closing: closing.number)
    }

    /// Ranks the regions for an automatic failover.
    ///
    /// A primary also falls silent if only the way to the controller has failed, such as its load balancer. The
    /// controller's probes take another way and keep the secondaries healthy, so it would promote and demote each in
    /// turn. Two signs of that make it skip a region:
    ///
    /// - The region's lease requests have stopped together with the primary's heartbeats. If they stopped at another
    ///   time, it may be a standby whose writers start at its promotion, so it only ranks last.
    /// - The primary has sent no heartbeat since its promotion, and neither has the region.
    ///
    /// - Parameters:
    ///   - pending: The summary of each region's queue.
    ///   - leaseRequestAges: How long ago each secondary with a keeper last requested a lease, in milliseconds.
    ///   - now: The time up to which those ages count.
    /// - Returns: The candidates, and the skipped regions.
    package func automaticChoice(
        pending: [RegionID: QueueSummary],
        leaseRequestAges: [RegionID: Int64],
        now: Timestamp
    ) -> AutomaticChoice {
        let limit = configuration.suspectAfterMilliseconds
        let primary = regions[actingPrimaryIndex]
        let silence = now.milliseconds(since: primary.lastSeen)
        var choice = AutomaticChoice()
        var standbys: [RegionID] = []
        for region in candidates(pending, comparesAge: true).map({ regions[$0].region }) {
            let age = leaseRequestAges[region] ?? 0
            let hasStopped = age >= limit
            let isCutOff =
                hasStopped && abs(age - silence) <= limit || leases.heardSincePromotion?.contains(region) == false
            if isCutOff, !primary.state.isLive {
                choice.skipped.append(region)
            } else if hasStopped {
                standbys.append(region)
            } else {
                choice.successors.append(region)
            }
        }
        choice.successors += standbys
        return choice
    }
}
