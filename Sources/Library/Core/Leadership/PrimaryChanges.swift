private import HoldfastPlatform
package import Logging
internal import RegionFailover
package import ReplayFormat

/// Who has issued a command that can change the acting primary.
package enum Requester: Sendable, Hashable {
    /// A call of the library.
    case call
    /// A client of the control socket or of a node.
    case client(LeadCause)
    /// The failure detector, in an automatic failover.
    case detector
    /// The failure detector, when it completes a change whose caller has gone away.
    case absentCaller
    /// A replay, which changes the primary only under write-ahead replication, after a response from a database.
    case replay

    /// The requester as the log names it, such as "POST /fail from 10.0.0.7".
    fileprivate var name: String {
        switch self {
        case .call: "a call"
        case .client(let cause): cause.caller + (cause.reason.isEmpty ? "" : ", because: \(cause.reason)")
        case .detector, .absentCaller: LeadCause.detector.caller
        case .replay: "the write-ahead log"
        }
    }
}

extension LeadCause {
    /// The cause that the history records for a change that the failure detector has completed.
    package static let detector = LeadCause(by: "the failure detector")
}

/// Why the acting primary has changed.
package enum FailoverReason: String, CaseIterable, Sendable {
    /// The failure detector has replaced a silent primary.
    case automatic
    /// Any other failover.
    case demanded
    /// A client has asked for a switchover.
    case switchover
}

/// Logs and counts the changes of the acting primary that this process has made.
///
/// Of several replicas, only the one that proposed a change records it, so the sum over all replicas is the total.
package final class PrimaryChanges: Sendable {
    private let logger: Logger
    private let counts = Lock<[FailoverReason: UInt64]>([:])

    package init(_ logger: Logger) { self.logger = logger }

    package func count(_ reason: FailoverReason) -> UInt64 { counts.withLock { $0[reason, default: 0] } }

    /// Records the changes of the primary in the outcome of a command; returns whether there were any.
    @discardableResult
    package func record(_ outcome: FailoverOutcome, by requester: Requester) -> Bool {
        let changes = outcome.events.filter { $0.lead != nil }
        for event in changes {
            var reason: FailoverReason = requester == .detector ? .automatic : .demanded
            if case .switchedOver = event.kind { reason = .switchover }
            counts.withLock { $0[reason, default: 0] += 1 }
            log(event, by: requester.name)
        }
        return !changes.isEmpty
    }

    private func log(_ event: FailoverEvent, by caller: String) {
        guard let region = event.region, let lead = event.lead else { return }
        let (missing, dead) = (lead.pending.entries, lead.pending.dead)
        // A switchover waits for the old primary's outbox, whereas a failover knows nothing of it.
        var outbox = ""
        if case .promoted = event.kind {
            outbox =
                ". If '\(lead.replaced)' has an outbox, that may hold more writes; its last known size is in that region's "
                + "metric holdfast_queue_entries"
        }
        logger.log(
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
