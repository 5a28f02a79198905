/// A pending change of primary: a failover or switchover that has begun, but has not promoted a region yet.
///
/// With leases, the primary changes in two phases, each of them a committed command. The first phase records a
/// `Closing`; from then on the controller grants no lease to any region. The second phase promotes the successor and
/// increments the epoch. Between the two, the process that drives the change waits for ``LeaseRecord/waitMilliseconds``
/// on its own clock, so that every lease granted before the first phase expires. The invariant is that the old
/// primary's last lease ends before the new primary's first lease begins, so two regions never hold a lease at the same
/// time. The promotion comes earlier only if an operator asserts that the old primary is off.
///
/// A switchover (``Kind/handover(to:)``) must also lose no write. After the leases have expired, it waits until the old
/// primary confirms that all its writes are in the queues, and until the target's queue is empty. Without a configured
/// lease duration, the confirmation is needed only if the old primary has relayed writes from an outbox, or if its
/// keeper asks for a lease meanwhile.
///
/// At most one change is pending at a time. It is part of the machine's stored state, so if the process that drives it
/// crashes, the controller later completes a failover or aborts a switchover. An aborted change leaves the primary and
/// the epoch as they were.
public struct Closing: Sendable, Hashable {
    /// The kind of a pending change.
    public enum Kind: Sendable, Hashable {
        /// A planned switchover, which loses no write.
        case handover(to: RegionID)
        /// A failover that a caller has requested; if it names no region, the best secondary is promoted.
        case failover(to: RegionID?, force: Bool)
        /// A failover that the failure detector has begun; a heartbeat of the suspect primary aborts it.
        case automaticFailover
    }

    /// The progress of a switchover.
    public enum Stage: UInt8, Sendable, Hashable {
        /// The old primary may still hold a valid lease.
        case waiting = 0
        /// The leases have expired, and the old primary is asked to confirm that all its writes are in the queues.
        case asking = 1
        /// The old primary has confirmed that all its writes are in the queues.
        case confirmed = 2
    }

    /// The unique number of this change.
    ///
    /// Each command that advances, completes or aborts the change must pass this number, so that a delayed command
    /// cannot act on a newer change.
    public var number: UInt64
    /// Whether this is a switchover or a failover, and its target.
    public var kind: Kind
    /// The progress of a switchover; a failover stays at ``Stage/waiting``.
    public var stage: Stage
    /// The time after which any controller process may abort an unfinished switchover.
    ///
    /// A failover does not use this deadline: each process times the expiry of the leases on its own clock.
    public var deadline: Timestamp
    /// Whether this switchover needs no confirmation, because the old primary seems to run no keeper any more.
    package var waivesConfirmation = false

    package init(number: UInt64, kind: Kind, stage: Stage, deadline: Timestamp) {
        (self.number, self.kind, self.stage, self.deadline) = (number, kind, stage, deadline)
    }

    /// The region to promote; nil if it is chosen at the time of the promotion.
    public var successor: RegionID? {
        switch kind {
        case .handover(let region): region
        case .failover(let region, _): region
        case .automaticFailover: nil
        }
    }

    /// Whether this is a planned switchover.
    public var isHandover: Bool { if case .handover = kind { true } else { false } }
}

/// The lease state of a failover machine: the longest lease of the epoch, and the pending change of primary.
///
/// A lease is a time-limited permission for the primary to accept writes without asking the controller each time. The
/// machine records neither the holders nor the expiry times, so only the first grant of an epoch can change this
/// record. Instead, a change of primary stops all grants and then waits for the longest lease that can have been
/// granted in this epoch, plus a safety margin. See ``Closing`` for the protocol.
public struct LeaseRecord: Sendable, Hashable {
    /// The duration of a lease if the configuration has none, in milliseconds.
    public static let defaultMilliseconds: Int64 = 1000

    /// The pending change of primary; nil if there is none.
    public package(set) var closing: Closing?
    /// The number of the most recent change of primary that began with a ``Closing`` or overtook one; 0 before the first.
    public package(set) var closings: UInt64 = 0
    /// The longest lease duration of this epoch, in milliseconds; 0 if none is configured or has been granted.
    public package(set) var longestMilliseconds: Int64 = 0
    /// Whether the state may be from before a change of primary, and nobody has named the right primary yet.
    ///
    /// The acting primary may then be a region that was demoted and lacks confirmed writes. No region gets a lease, and
    /// no failover chooses a successor, until ``FailoverMachine/clearResync(_:pending:now:)`` or a forced failover names
    /// the region with the newest data.
    public package(set) var awaitsPrimary = false
    /// How many positions the primary's queue had assigned at its promotion; the entries among them are its backlog.
    ///
    /// Unlike a position, a count stays valid when a rollback shifts the queue. It is nil for the first primary, and
    /// for one that was promoted under the legacy rules.
    package var backlogPositions: UInt64?
    /// The regions that have sent a heartbeat of their own since the last promotion; nil once the primary has.
    package var heardSincePromotion: Set<RegionID>?

    /// Whether the primary has relayed writes from an outbox since its first lease without a configured duration.
    package var hasOutbox = false

    /// Creates the record of a deployment without leases.
    public init() {}

    /// Whether a lease may be outstanding, so that the primary can only change in two phases.
    public var needsClosing: Bool { longestMilliseconds > 0 }

    /// Whether the pending switchover must wait until the old primary has confirmed that its writes are in the queues.
    package var needsConfirmation: Bool { needsClosing && closing?.waivesConfirmation != true }

    /// How long to wait between the commit of a ``Closing`` and the promotion, in milliseconds.
    ///
    /// This is the longest lease plus a safety margin of 25 %, which tolerates a lease holder whose clock runs up to 20
    /// % slow.
    public var waitMilliseconds: Int64 { longestMilliseconds + (longestMilliseconds + 3) / 4 }
}
