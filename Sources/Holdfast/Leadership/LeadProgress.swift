public import RegionFailover

/// What a change of the acting primary waits for.
public struct LeadProgress: Sendable, Hashable, CustomStringConvertible {
    /// The reason of the wait.
    public enum Stage: String, Sendable, Hashable {
        /// The old primary still writes, and the target is more than a second behind.
        case catchingUp
        /// The old primary gets no new lease, but it can still have one.
        case leases
        /// The old primary has not confirmed that all its writes are in the queues.
        case oldPrimary
        /// The target has not received the last writes.
        case target
    }

    /// The reason of the wait.
    public var stage: Stage
    /// The region that leads until the change.
    public var primary: RegionID
    /// The closing; nil while the target catches up.
    public var closing: Closing?
    /// How long the old primary has been closed, in milliseconds.
    public var closedMilliseconds: Int64 = 0
    /// How long its leases can still be valid, in milliseconds.
    public var leaseMilliseconds: Int64 = 0
    /// The target of a planned move, and the writes that it lacks.
    public var target: RegionID?
    /// The writes that the target lacks.
    public var behind = QueueSummary.empty

    /// One line for a person.
    public var description: String {
        let lacks = target.map { region in
            "'\(region)' lacks \(behind.entries) \(behind.entries == 1 ? "write" : "writes")"
                + (behind.entries > 0 ? ", the oldest for \(behind.oldestMilliseconds) ms" : "")
        }
        let closed = closing.map {
            "'\(primary)' has been closed for \(closedMilliseconds) ms, as closing \($0.number)"
        }
        let reason =
            switch stage {
            case .catchingUp: "'\(primary)' goes on writing until that is less than a second"
            case .leases: "it can have a lease for \(leaseMilliseconds) ms more"
            case .oldPrimary: "it has not confirmed that all its writes are in the queues"
            case .target: "the target must receive the last writes"
            }
        return (closed == nil ? [lacks, reason] : [closed, reason, lacks]).compactMap(\.self).joined(separator: "; ")
    }
}
