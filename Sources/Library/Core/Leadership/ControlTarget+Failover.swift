package import RegionFailover
internal import ReplayFormat
package import ReplayStore

// The steps of a change of primary that the controller takes by itself.

/// What a pending failover is waiting for.
package enum FailoverWait {
    /// The old primary may still hold a lease.
    case leases
    /// A replay is delivering the writes that the successor's queue had when the failover began.
    case backlog(QueueStatistics)
    /// Nothing, since this many milliseconds.
    case over(milliseconds: Int64)
}

extension ControlTarget {
    /// How long the initiator of a failover has to complete it after its wait, in milliseconds.
    ///
    /// After that, the controller completes the failover itself.
    private static var callerMilliseconds: Int64 { 1000 }

    /// Begins or ends an automatic failover, and ends a change of primary whose caller has gone away.
    ///
    /// - Returns: The events of the promotion, if there was one.
    package func advanceChangeOfPrimary() async throws(HoldfastError) -> [FailoverEvent] {
        do throws(HoldfastError) {
            guard let (step, requester) = try await dueStep() else { return [] }
            let outcome = try await commit(FailoverCommand.closing(step).caused(by: .detector), by: requester)
            // The wait of a new failover begins when this process first sees it, and there may be nothing to wait for.
            if case .failover = step { return try await advanceChangeOfPrimary() }
            return outcome.events
        } catch {
            // The state has changed since the decision, so the next round decides again.
            let races: [HoldfastError.Code] = [.illegalTransition, .staleEpoch, .noSecondaryAvailable, .needsResync]
            guard races.contains(error.code) else { throw error }
            return []
        }
    }

    private func dueStep() async throws(HoldfastError) -> (FailoverCommand.PendingChangeStep, Requester)? {
        guard let machine else { return nil }
        if let closing = machine.leases.closing {
            if closing.isHandover, now > closing.deadline { return (.withdraw(closing.number), .absentCaller) }
            if case .failover(let successor, _) = closing.kind {
                guard case .over(let overdue) = try await failoverWait(machine, for: successor) else { return nil }
                return overdue > Self.callerMilliseconds ? (.finish(closing.number), .absentCaller) : nil
            }
        }
        guard machine.needsAutomaticFailover || machine.leases.closing?.kind == .automaticFailover else { return nil }
        switch machine.automaticStep(try await automaticChoice(machine)) {
        case nil: return nil
        case .close:
            return (.failover(of: machine.actingPrimary, .automaticFailover, ifEpoch: machine.epoch), .detector)
        case .promote(let successor, let number):
            guard case .over = try await failoverWait(machine, for: successor) else { return nil }
            return (.promote(number, successor), .detector)
        case .withdraw(let number):
            // Members learn of each other's lease requests late, so an early abort could restart the wait forever.
            return leases.remainingWait(machine) < 0 ? (.withdraw(number), .detector) : nil
        }
    }

    /// The regions that an automatic failover could promote now.
    package func automaticChoice(_ machine: FailoverMachine) async throws(HoldfastError)
        -> FailoverMachine.AutomaticChoice
    {
        let pending = try await store.read { [now] (view) throws(HoldfastError) in try view.summaries(at: now) }
        return machine.automaticChoice(pending: pending, leaseRequestAges: leaseRequestAges, now: now)
    }

    /// What the pending failover in `machine` waits for, if it promotes `successor`, or else the best region.
    ///
    /// With leases, the successor's keeper waits for the backlog. Without them, nothing keeps the successor from
    /// writing once it is promoted, so the failover waits instead.
    func failoverWait(_ machine: FailoverMachine, for successor: RegionID?) async throws(HoldfastError) -> FailoverWait
    {
        let remaining = leases.remainingWait(machine)
        guard remaining < 0 else { return .leases }
        guard machine.configuration.leaseMilliseconds == nil else { return .over(milliseconds: -remaining) }
        let (queues, delivered) = try await queuesAndBacklog(of: successor)
        // A lease of the old primary does not show that the successor has a keeper too.
        if machine.leases.needsClosing, delivered.map({ leases.requestAges[$0.region] != nil }) ?? true {
            return .over(milliseconds: -remaining)
        }
        return leases.backlogWait(machine, queues, delivered: delivered)
    }

    /// All queues, and that of `successor`, or else of the best region, if a replay is delivering its entries.
    func queuesAndBacklog(of successor: RegionID?) async throws(HoldfastError)
        -> (queues: [QueueStatistics], delivered: QueueStatistics?)
    {
        let region = if let successor { successor } else { try await failoverPlan().successor }
        let queues = try await store.statistics()
        guard let queue = queues.first(where: { $0.region == region }), queue.entries > 0, !queue.isPaused,
            hasReplay(queue.region),
            // Under write-ahead replication, the store itself refuses the entries of a primary that is behind.
            try await !store.read({ $0.superblock.hasWAL })
        else { return (queues, nil) }
        return (queues, queue)
    }
}
