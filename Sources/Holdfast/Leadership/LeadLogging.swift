package import Logging
package import RegionFailover
package import ReplayFormat

extension LeadCause {
    /// The cause that the log and the history record for an automatic failover: the failure detector.
    package static let detector = LeadCause(by: "the failure detector")
}

extension Logger {
    /// Logs a change of the acting primary in one line; does nothing for another event.
    ///
    /// `caller`: The source of the request, such as "POST /fail from 10.0.0.7".
    package func logPrimaryChange(_ event: FailoverEvent, by caller: String) {
        guard let region = event.region, let lead = event.lead else { return }
        let (missing, dead) = (lead.pending.entries, lead.pending.dead)
        // A switchover waits for the old primary's outbox, whereas a failover knows nothing of it.
        var outbox = ""
        if case .promoted = event.kind {
            outbox =
                ". If '\(lead.replaced)' has an outbox, that may hold more writes; its last known size is in that region's "
                + "metric holdfast_queue_entries"
        }
        log(
            level: dead > 0 || lead.pending.needsResync ? .warning : .notice,
            """
            Region '\(region)' is now the primary, replacing '\(lead.replaced)': epoch \(lead.epoch); missing \
            writes: \(missing) queued, \(dead) dead letters; decided by \(caller)\(outbox)
            """,
            metadata: [
                "holdfast.region": "\(region)", "holdfast.replaced": "\(lead.replaced)",
                "holdfast.epoch": "\(lead.epoch)", "holdfast.entries": "\(missing)",
                "holdfast.deadLetters": "\(dead)", "holdfast.caller": "\(caller)",
            ]
        )
    }
}
