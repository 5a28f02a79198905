internal import Logging
internal import RegionFailover
internal import ReplayFormat

extension Logger {
    /// Logs the positions that were found damaged or missing, one line for each range.
    ///
    /// Call it only after the commit: if the transaction fails, the next one finds the same damage again.
    func lost(_ ranges: [StoreMetrics.Tally.Lost], of region: RegionID) {
        for lost in ranges {
            error(
                "Entries of a queue are damaged or missing, and are skipped",
                metadata: [
                    "holdfast.region": "\(region)", "holdfast.first": "\(lost.first)",
                    "holdfast.last": "\(lost.last)", "holdfast.entries": "\(lost.entries)",
                    "holdfast.reason": "\(lost.reason.name)",
                ]
            )
        }
    }

    /// Logs the calls of which nothing was queued, because their writes had been queued and had left.
    ///
    /// This is a late retry, or new writes have old numbers and are missing in the region.
    func departed(_ identities: [WriteIdentity], of region: RegionID) {
        for identity in identities {
            warning(
                """
                An append queued nothing, because the region's queue had all its writes before. If they are new, raise \
                the incarnation, or let the store number them
                """,
                metadata: [
                    "holdfast.region": "\(region)", "holdfast.origin": "\(identity.origin)",
                    "holdfast.incarnation": "\(identity.incarnation)", "holdfast.sequence": "\(identity.sequence)",
                ]
            )
        }
    }
}
