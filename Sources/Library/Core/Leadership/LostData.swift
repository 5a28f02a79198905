internal import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// How a controller learns from its regions that its store, or an outbox, has gone back to an earlier state.

extension ReplayQueues {
    /// Makes the store pass an epoch that it has lost, which marks the regions.
    func recordLostEpoch(_ epoch: UInt64, seenBy region: RegionID) async throws(HoldfastError) {
        guard try await !commit(.recordEpochSeen(epoch)).events.isEmpty else { return }
        logger.error(
            """
            A region has seen a later epoch, so the store was emptied or replaced with an older copy. All regions are \
            marked, and none gets a lease until you name the primary with clear-resync. If that region's receiver is \
            shared with another deployment, first run 'region replay --receipts off'
            """,
            metadata: ["holdfast.region": "\(region)", "holdfast.epoch": "\(epoch)"]
        )
    }
}

extension ControlTarget {
    /// Makes sure that the epoch is not below one that a keeper has seen.
    func checkNotBehind(_ epoch: UInt64, seenBy region: RegionID) async throws(HoldfastError) {
        guard try epoch > localMachine().epoch, try await epoch > linearizableMachine().epoch else { return }
        try await recordLostEpoch(epoch, seenBy: region)
        leases.promotions.wakeAll()
    }

    /// Throws `needsResync`, and marks the region, if its outbox is not the one that has requested leases before.
    func checkIsKnown(_ outbox: OutboxIdentity, of region: RegionID) async throws(HoldfastError) {
        let known = try await read { (view) throws(HoldfastError) in try view.deliveries(to: region).outboxes }
        if known.accepts(outbox) == true { return }
        if known.accepts(outbox) == nil {
            guard try await commit(.identifyOutbox(region, outbox), by: .call) != .done else { return }
            logger.error(
                "The outbox of a region was emptied or rolled back; the region needs a resync, and gets no lease",
                metadata: ["holdfast.region": "\(region)"]
            )
        }
        throw HoldfastError(
            code: .needsResync,
            message:
                "The outbox of region '\(region)' was emptied or rolled back, so the region is marked, and gets no "
                + "lease. Fail over if it is the primary, and resynchronise it on the controller. "
                + "\(ResyncAdvice.steps(region: region.rawValue)) After a shard split, clear the mark with --force.",
            region: region
        )
    }
}
