private import HoldfastPlatform
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

// Lease grants and primary lookups, shared by the standalone and the replicated controller.

extension ControlTarget {
    /// Returns this process's copy of the failover state machine, which may be stale; throws if the store is unusable
    /// or not configured.
    func localMachine() throws(HoldfastError) -> FailoverMachine {
        try store.checkUsable()
        guard let machine else {
            throw HoldfastError(code: .notConfigured, message: "The log has no deployment yet. Configure it first.")
        }
        return machine
    }

    /// Handles a lease request: records it as a heartbeat, advances any pending change of primary, and grants or
    /// refuses the lease.
    package func lease(_ request: LeaseRequest) async throws(HoldfastError) -> Lease {
        try checkIsController()
        let region = request.region
        // The error `unknownRegion` ends a keeper, so it must not come from a replica that lags behind an addition.
        if isReplica, try !localMachine().configuration.regions.contains(region) { _ = try await linearizableMachine() }
        guard try localMachine().configuration.regions.contains(region) else { throw .unknownRegion(region) }
        if let epoch = request.epochSeen { try await checkNotBehind(epoch, seenBy: region) }
        if let outbox = request.outbox { try await checkIsKnown(outbox, of: region) }
        leases.recordRequest(of: region, try localMachine())
        // Ignore errors from storing the heartbeat and from advancing a pending change, for example on a full disk. The
        // response is correct without them, and the next request retries them.
        _ = try? await perform(.heartbeat(region), adding: [])
        if let step = leases.confirmation(by: request, try localMachine()) {
            _ = try? await commit(step, by: .call)
        }
        if machine?.leases.closing != nil { _ = try? await advanceChangeOfPrimary() }
        // The record must be durable before the grant, or a change of primary would not wait for this lease.
        if try localMachine().hasUnrecordedKeeper(in: region) { _ = try await commit(.recordKeeper(region), by: .call) }
        // Refusing a lease is safe even from stale state. Granting one needs a linearisable read, because a change of
        // primary may have been committed that this replica has not applied yet.
        var machine = try localMachine()
        if machine.lease(for: region) != nil { machine = try await linearizableMachine() }
        var backlog: UInt64?
        if machine.lease(for: region) != nil, !leases.hasReceivedBacklog(in: machine.epoch) {
            backlog = try await read { [snapshot = machine.snapshot] (view) throws(HoldfastError) in
                try view.backlog(of: snapshot)
            }
        }
        var lease = Lease(machine, for: request, backlog: backlog)
        if leases.hasOutdatedGrant(machine) { lease.validMilliseconds = 0 }
        leases.recordResponse(lease)
        return lease
    }

    /// Long-polls for the primary: returns once the epoch exceeds `epoch`, or when the timeout expires.
    package func lead(after epoch: UInt64?, within milliseconds: Int64) async throws(HoldfastError) -> Lead {
        try checkIsController()
        let deadline = Deadline(after: milliseconds, on: source.polling)
        while true {
            let version = leases.promotions.version(of: nil)
            let (lead, left) = (Lead(try localMachine()), deadline.millisecondsLeft)
            // Compare with `<=`, because a lagging replica can have a lower epoch than the caller has seen.
            guard let epoch, lead.epoch <= epoch, left > 0, !Task.isCancelled else { return lead }
            // Only a standalone controller signals its promotions, so a replica polls at short intervals.
            let interval = min(left, isReplica ? 20 : 1000)
            await leases.promotions.wait(for: nil, after: version, atMost: interval, by: source.polling)
        }
    }

    /// A stream of the current primary and each later one, which ends when the store is closed.
    package var leads: AsyncStream<Lead> {
        let last = Lock<UInt64?>(nil)
        return AsyncStream {
            while !Task.isCancelled {
                do throws(HoldfastError) {
                    let epoch = last.withLock { $0 }
                    let lead = try await self.lead(after: epoch, within: 60_000)
                    guard lead.epoch > epoch ?? 0 else { continue }
                    last.withLock { $0 = lead.epoch }
                    return lead
                } catch {
                    // Retry transient errors: a replica may not be configured yet, and it closes its old store when it
                    // installs a snapshot.
                    guard error.code == .notConfigured || self.isReplica && (try? self.store.checkUsable()) != nil
                    else { return nil }
                    try? await self.source.polling.sleep(milliseconds: 100)
                }
            }
            return nil
        }
    }

    /// Readmits the demoted regions that respond again and have a replication lag below one second.
    package func readmitRecoveredRegions() async {
        guard machine?.statuses.contains(where: \.awaitsReadmission) == true, let health = try? await health() else {
            return
        }
        for row in health.regions where row.role.awaitsReadmission(row.state) && row.oldestMilliseconds < 1000 {
            // The command would be rejected, and on replicas each attempt costs a Raft entry.
            guard !row.needsResync else { continue }
            // Ignore an error: the health report and the metrics still show that the region awaits its readmission.
            let pending = FailoverMachine.advisedMaximumPending(row.entries)
            _ = try? await perform(
                .readmit(row.region, maximumPending: pending, force: false, ifEpoch: nil),
                adding: []
            )
        }
    }

    /// Delays an append to the target of a switchover that no keeper takes part in, until it ends or times out.
    ///
    /// Without a keeper, nothing else stops the old primary's writers, so the target's queue might never become empty.
    package func waitOutHandover(to regions: [RegionID]) async {
        while let record = machine?.leases, let closing = record.closing, closing.isHandover, !record.needsConfirmation,
            now <= closing.deadline, closing.successor.map(regions.contains) == true,
            (try? await source.polling.sleep(milliseconds: 2)) != nil
        {}
    }
}
