package import RegionFailover
internal import ReplayFormat
package import ReplayStore

// With leases, a region can lead only if its requests reach the controller. A probe in the other direction does not show
// that, so an automatic failover skips the regions that have stopped requesting leases.

extension FailoverMachine {
    /// The regions that have requested leases, but not within `suspectAfterMilliseconds`; none while leases are off.
    ///
    /// - Parameters:
    ///   - ages: How long ago each region last requested a lease, in milliseconds.
    ///   - ageMin: The age up to which a newer request may be unknown.
    /// - Returns: The regions that an automatic failover skips.
    package func regionsWithoutLeaseRequests(_ ages: [RegionID: Int64], ageMin: Int64 = 0) -> Set<RegionID> {
        guard configuration.leaseMilliseconds != nil else { return [] }
        return Set(ages.filter { $0.value >= max(ageMin, configuration.suspectAfterMilliseconds) }.keys)
    }

    /// The regions that alone could replace the suspect primary, if an automatic failover skips them all.
    package func skippedSuccessors(_ skipped: Set<RegionID>) -> [RegionID] {
        guard configuration.automaticFailover, (try? status(of: actingPrimary).state) == .suspect else { return [] }
        let plan = plan(pending: [:])
        return plan.successors(skipping: skipped).isEmpty ? plan.successors(skipping: []) : []
    }
}

extension FailoverPlan {
    /// The regions that can be promoted, best first.
    package func successors(skipping skipped: Set<RegionID>) -> [RegionID] {
        regions.filter { $0.obstacle == nil }.map(\.status.region).filter { !skipped.contains($0) }
    }
}

extension ControlTarget {
    /// The number of regions that an automatic failover could promote now.
    package func successorCount(_ queues: [QueueStatistics], hasWAL: Bool) -> Int {
        var pending: [RegionID: QueueSummary] = [:]
        for queue in queues { pending[queue.region] = QueueSummary(queue, now: now).inDeployment(withWAL: hasWAL) }
        return machine?.plan(pending: pending).successors(skipping: regionsWithoutLeaseRequests).count ?? 0
    }

    /// Returns the overdue `step` of the pending change, or a replacement if that step would promote a skipped region.
    ///
    /// The command that completes a failover chooses from the replicated state, which does not have the lease requests.
    /// So the failover is aborted, or replaced by one that names its successor and waits for the leases again.
    func avoidingSkippedSuccessor(_ step: FailoverCommand) async throws(HoldfastError) -> FailoverCommand {
        let skipped = regionsWithoutLeaseRequests
        guard let machine, let pending = machine.leases.closing, leases.isFailoverAutomatic(machine) else {
            return step
        }
        if let successor = pending.successor, step == .closing(.finish(pending.number)) {
            // The state machine takes this failover for an operator's, so it checks neither condition.
            let isDue =
                (try? machine.status(of: machine.actingPrimary).state) == .suspect && !skipped.contains(successor)
            return isDue ? step : .closing(.withdraw(pending.number))
        }
        guard !skipped.isEmpty else { return step }
        let plan = try await failoverPlan()
        guard plan.successor.map(skipped.contains) == true else { return step }
        // A failover that names its successor is not tied to the pending one, which the primary's return may have ended.
        let current = try await linearizableMachine()
        guard let closing = current.leases.closing, step == .closing(.finish(closing.number)) else { return step }
        guard let successor = plan.successors(skipping: skipped).first else {
            return .closing(.withdraw(closing.number))
        }
        leases.recordReplacement(in: current)
        return .closing(.failover(of: plan.actingPrimary, .failover(to: successor, force: false), ifEpoch: plan.epoch))
    }
}
