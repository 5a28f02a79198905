internal import Logging
internal import RegionFailover
internal import ReplayFormat

extension Logger {
    /// Logs the positions that were found damaged or missing, one line for each range.
    ///
    /// Call it only after the commit: if the transaction fails, the next one finds the same damage again.
    func logLost(_ ranges: [StoreMetrics.Tally.Lost], of region: RegionID) {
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

    /// Logs a warning for each append that queued nothing because all its writes were duplicates of writes that have
    /// left the queue.
    ///
    /// Such an append is either a late retry or contains new writes with reused identities, which the region will never
    /// receive.
    func logDepartedDuplicates(_ identities: [WriteIdentity], of region: RegionID) {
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
