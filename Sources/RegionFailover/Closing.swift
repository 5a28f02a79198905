/// A change of the acting primary that is under way: while it exists, no region gets a lease.
public struct Closing: Sendable, Hashable {
    /// The change that follows.
    public enum Kind: Sendable, Hashable {
        /// A planned move, which loses no write.
        case handover(to: RegionID)
        /// A failover that somebody has asked for; without a region, the best secondary leads.
        case failover(to: RegionID?, force: Bool)
        /// A failover because the acting primary is suspect; it is withdrawn if that region returns.
        case automaticFailover
    }

    /// How far a handover is.
    public enum Stage: UInt8, Sendable, Hashable {
        /// Leases of the old primary can still be valid.
        case waiting
        /// They have ended, and the old primary is asked whether all its writes are in the queues.
        case asking
        /// It has confirmed that.
        case confirmed
    }

    /// A number that no other closing has, and that each later step must name.
    public var number: UInt64
    /// The change that follows.
    public var kind: Kind
    /// How far a handover is; a failover stays at the first stage.
    public var stage: Stage
    /// The time after which any process may end the closing.
    public var deadline: Timestamp

    package init(number: UInt64, kind: Kind, stage: Stage, deadline: Timestamp) {
        (self.number, self.kind, self.stage, self.deadline) = (number, kind, stage, deadline)
    }

    /// The region that is to lead; nil if it is chosen at the end.
    public var successor: RegionID? {
        switch kind {
        case .handover(let region): region
        case .failover(let region, _): region
        case .automaticFailover: nil
        }
    }

    /// Whether this is a planned move.
    public var isHandover: Bool { if case .handover = kind { true } else { false } }
}

/// What a machine knows of leases.
///
/// It does not know their holders: a change waits until every lease has ended.
public struct LeaseRecord: Sendable, Hashable {
    /// The length of a lease while the configuration has none.
    ///
    /// Regions renew them too, so leases can be turned on later.
    public static let offMilliseconds: Int64 = 1000

    /// The change of the acting primary that is under way.
    public package(set) var closing: Closing?
    /// The number of the last closing.
    public package(set) var closings: UInt64 = 0
    /// The longest lease of this epoch, in milliseconds; 0 if leases have been off since it began.
    public package(set) var longestMilliseconds: Int64 = 0

    /// Creates the record of a deployment without leases.
    public init() {}

    /// Whether the acting primary can only change through a closing.
    public var needsClosing: Bool { longestMilliseconds > 0 }

    /// How long to wait between a closing's commit and its promotion, in milliseconds.
    ///
    /// The quarter beyond the lease is for a region whose clock is up to a fifth slow.
    public var waitMilliseconds: Int64 { longestMilliseconds + (longestMilliseconds + 3) / 4 }
}
