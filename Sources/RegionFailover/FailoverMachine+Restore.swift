// After a restore from before a change of primary, the stored roles are out of date. See `LeaseRecord.awaitsPrimary`.

extension FailoverMachine {
    /// Tells an operator why a restored deployment has no usable primary, and what to do.
    package static let namingAdvice =
        "The store was restored from before a change of primary, so no region gets a lease. Find the region with the "
        + "newest data, and run clear-resync for it first: that makes it the primary."

    /// Makes the region with the newest data the primary, whatever role and state the backup had for it.
    ///
    /// There is no lease to wait for, because none has been granted in this epoch.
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
