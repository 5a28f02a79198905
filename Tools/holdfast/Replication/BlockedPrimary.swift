import HoldfastCore

/// A primary that sends heartbeats, but has confirmed no writes for long enough to be a problem.
struct BlockedPrimary {
    let region: RegionID
    let milliseconds: Int64

    /// Asks the store's service, because the files do not record this; nil if it reports no such problem.
    init?(_ state: StoreState, in store: String) {
        guard state.wal != nil, let primary = state.regions.first(where: \.status.role.isActingPrimary) else {
            return nil
        }
        var health = Health.Region(primary.status, primary.queue, now: state.now)
        health.blockedMilliseconds = StoreLocation(store).blockedMilliseconds(of: health.region)
        guard let age = health.blockedMilliseconds, health.problems.contains(.primaryBlocked) else { return nil }
        region = health.region
        milliseconds = age
    }

    /// The finding and its remedy; nil for any region but the primary.
    func problem(of region: RegionID) -> (finding: String, action: String)? {
        guard region == self.region else { return nil }
        return (
            "This primary has been unable to confirm writes for \(durationText(milliseconds)).",
            "Unless a migration is running, end the session that holds a lock in its database. See "
                + "Documentation/Runbook.md#the-primary-is-blocked."
        )
    }
}
