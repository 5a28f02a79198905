private import HoldfastBytes
public import HoldfastCore
private import HoldfastPlatform
internal import HoldfastTextFormats
public import RegionFailover
internal import ReplayFormat
internal import ReplayStore

extension LeadKeeper {
    /// Creates the keeper of a member whose plug is the outbox of its region, and not the failover controller.
    ///
    /// The keeper asks for a lease only while the member's own entries pass through the log, so a region that cannot
    /// commit falls silent, and another one takes over. After a promotion, it waits for the region's backlog. It confirms
    /// a switchover once the plug has no entries, no dead letters and no mark.
    ///
    /// From this call on, the plug refuses requests for leases and failovers, and its health and gauges show the lease.
    /// Call it once for each plug, and then call ``run()``.
    ///
    /// - Parameters:
    ///   - plug: This member's plug.
    ///   - region: The region of this member.
    ///   - controller: The controller's address, for the plug's refusals.
    ///   - ask: Delivers a request to the controller, as `HTTPLeaseClient.lease(_:)` does.
    public convenience init(
        outbox plug: RaftPlug,
        region: RegionID,
        controller: String,
        ask: @escaping @Sendable (LeaseRequest) async throws -> Lease
    ) {
        let replica = plug.replica
        self.init(
            region: region,
            time: replica.clock.source,
            logger: replica.options.logger,
            waitsForBacklog: true,
            issuer: nil,
            prepare: { try replica.canCommit(for: region) && replica.identify(&$0) },
            ask: ask,
            isDrained: replica.isDrained
        )
        replica.outbox.withLock { $0 = Outbox(controller: controller, keeper: self) }
    }
}

/// What a plug knows once it is an outbox.
struct Outbox: Sendable {
    let controller: String
    /// The reference is weak, because the keeper's closures retain the replica.
    weak var keeper: LeadKeeper?

    var status: OutboxStatus { OutboxStatus(controller: controller, lease: keeper?.status ?? LeadKeeper.Status()) }
}

extension Replica {
    /// Returns whether this member's entries pass through the log; false while it is starting.
    ///
    /// - Throws: The reason why they do not.
    fileprivate func canCommit(for region: RegionID) throws -> Bool {
        if let failure = stateMachine.failure { throw failure }
        try checkDisk()
        // An election takes less than this, and the health's limit of ten seconds would delay each failover.
        let limit = max(DiskDelay.faultMilliseconds, options.reportMillisecondsMax)
        if let outage = logOutage(after: limit) { throw outage }
        guard condition.withLock({ $0.reportedAt }) != nil else { return false }
        // A member that has lost its disk and formed a cluster of its own could not ship the writes that it confirms.
        guard let machine = stateMachine.machine else { throw HoldfastError.noDeployment }
        // With the options of another region's outbox, this one would write under that region's lease.
        guard machine.configuration.regions.contains(region) else {
            throw HoldfastError(
                code: .invalidConfiguration,
                message:
                    "This plug is the outbox of region '\(machine.configuration.local)', but its keeper has the region "
                    + "'\(region)', so it requests no lease. Correct the keeper's region, and restart the member."
            )
        }
        return true
    }

    /// Adds this outbox's identity to a request; returns false if that is not final yet, as just after a rollback.
    fileprivate func identify(_ request: inout LeaseRequest) -> Bool {
        let state = stateMachine.holder.published
        guard state.applied.version >= FailoverCommand.numberingVersion else { return true }
        guard state.firstSessionIndex != nil, let nonce = state.applied.numbering?.nonce else { return false }
        // Some JSON decoders round numbers from 2^53 on.
        let cluster = stateMachine.cluster
        request.outbox = OutboxIdentity(cluster: XXH3.hash64(cluster.span) % (1 << 53), nonce: nonce % (1 << 53))
        return true
    }

    /// Whether every committed write has left the queues.
    ///
    /// A mark stands for writes that were dropped or never queued.
    fileprivate func isDrained() async throws -> Bool {
        try await wait(for: .linearizable)
        return try await stateMachine.store.statistics().allSatisfy {
            $0.entries == 0 && $0.dead == 0 && !$0.needsResync
        }
    }
}
