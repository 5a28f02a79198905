// Promotions for write-ahead replication. They need not wait for leases to expire: the store accepts log entries only
// from the acting primary, so a former primary cannot commit even while its lease is valid.

extension FailoverMachine {
    /// Fails over from a primary whose database cannot follow the write-ahead log, if another region is eligible.
    ///
    /// A stuck database may recover by itself, so it is treated like a silent one: it is replaced only with automatic
    /// failover, and only after `suspectAfterMilliseconds`.
    package mutating func replaceUnfitPrimary(pending: [RegionID: QueueSummary], now: Timestamp)
        throws(FailoverError) -> [FailoverEvent]
    {
        let queue = pending[actingPrimary] ?? .empty
        guard queue.isDiverged || queue.isStuck && isBehind(queue) && configuration.automaticFailover,
            let new = candidates(pending, comparesAge: true).first
        else { return [] }
        return try replace(actingPrimaryIndex, by: new, pending, now).events
    }

    /// Promotes one of the `advanced` regions after a reset of the write-ahead log, unless the primary is among them.
    ///
    /// `advanced` lists the regions whose databases have applied the most entries. The failover tiers only break ties
    /// among those, because the store refuses appends from a database that is behind the head of the log.
    package mutating func promote(oneOf advanced: [RegionID], now: Timestamp) throws(FailoverError) -> [FailoverEvent] {
        leases.awaitsPrimary = false
        let (old, replaced) = (actingPrimaryIndex, actingPrimary)
        guard !advanced.contains(replaced),
            let target = (configuration.tiers.joined() + configuration.regions).first(where: advanced.contains)
        else { return [] }
        try promote(try find(target), now)
        regions[old].role = .secondary
        assertInvariants()
        let kind = FailoverEvent.Kind.switchedOver(replaced: replaced, epoch: epoch, pending: .empty)
        return [FailoverEvent(kind: kind, at: time, region: target)]
    }
}

extension FailoverError {
    /// The error for promoting a region whose database differs from the write-ahead log.
    package static func diverged(_ region: RegionID) -> Self {
        Self(
            code: .needsResync,
            message: "Region '\(region)' cannot become the primary, because its database differs from the write-ahead "
                + "log. Replace the database with a copy of a healthy one; the resync flag is then cleared "
                + "automatically.",
            region: region
        )
    }
}
