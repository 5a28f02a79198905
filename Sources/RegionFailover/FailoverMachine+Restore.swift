// After a store has gone back to an earlier state, its roles may be out of date. See `LeaseRecord.awaitsPrimary`.

extension FailoverMachine {
    /// No region can have seen an epoch this high, and passing it could overflow the numbers of receivers.
    package static let epochSeenMax: UInt64 = 1 << 53

    /// Tells an operator why a restored deployment has no usable primary, and what to do.
    package static let namingAdvice =
        "The store was restored or has lost data, so its primary may be outdated, and no region gets a lease. Find the "
        + "region with the newest data, and run clear-resync for it first: that makes it the primary."

    /// Continues above an epoch that was issued after this state.
    ///
    /// A change of primary that is pending here is out of date, and must not complete by itself.
    package mutating func passEpoch(_ seen: UInt64, awaitsPrimary: Bool) {
        epoch = seen + 1
        leases.closing = nil
        if awaitsPrimary { leases.awaitsPrimary = true }
    }

    /// Makes the region with the newest data the primary, whatever role and state the backup had for it.
    ///
    /// It waits for no lease, because none has been granted in this epoch.
    mutating func forcePrimary(_ region: RegionID, _ pending: [RegionID: QueueSummary], _ now: Timestamp)
        throws(FailoverError) -> [FailoverEvent]
    {
        guard region != actingPrimary else {
            leases.awaitsPrimary = false
            return []
        }
        var pending = pending
        pending[region]?.needsResync = false
        return try replace(actingPrimaryIndex, by: try find(region), pending, now).events
    }
}
