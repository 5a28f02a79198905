public import RegionFailover

/// The progress of a failover or switchover: what it is waiting for.
public struct LeadProgress: Sendable, Hashable, CustomStringConvertible {
    /// The condition that a change of primary is waiting for.
    public enum Stage: String, Sendable, Hashable {
        /// The old primary still accepts writes, and the target's replication lag is a second or more.
        case catchingUp
        /// The old primary gets no new lease, but it may still hold a valid one.
        case leases
        /// The old primary has not confirmed that all its writes are in the queues.
        case oldPrimary
        /// The region that is to become the primary has not yet received the old primary's last writes.
        case target
    }

    /// The condition that the failover or switchover is waiting for.
    public var stage: Stage
    /// The old primary, which keeps its role until the change completes.
    public var primary: RegionID
    /// The pending failover or switchover; nil while the target is catching up, because none has been recorded yet.
    public var closing: Closing?
    /// The time since the controller stopped granting leases, in milliseconds.
    public var closedMilliseconds: Int64 = 0
    /// The remaining wait for the old primary's leases to expire, in milliseconds.
    public var leaseMilliseconds: Int64 = 0
    /// The target of a switchover, or the successor for whose queue a failover waits; otherwise nil.
    public var target: RegionID?
    /// The summary of the queued writes that ``target`` has not received yet.
    public var behind = QueueSummary.empty

    /// A human-readable summary on one line.
    public var description: String {
        let lacks = target.map { region in
            "'\(region)' is behind by \(behind.entries) \(behind.entries == 1 ? "write" : "writes")"
                + (behind.entries > 0 ? ", with a lag of \(behind.oldestMilliseconds) ms" : "")
        }
        let closed = closing.map {
            "'\(primary)' has been denied new leases for \(closedMilliseconds) ms (closing \($0.number))"
        }
        let reason =
            switch stage {
            case .catchingUp: "'\(primary)' keeps accepting writes until the lag is below one second"
            case .leases: "its last lease may be valid for another \(leaseMilliseconds) ms"
            case .oldPrimary: "it has not confirmed that all its writes are in the queues"
            case .target: "the target must receive the last writes"
            }
        return (closed == nil ? [lacks, reason] : [closed, reason, lacks]).compactMap(\.self).joined(separator: "; ")
    }
}
