/// The current role of a region.
public enum RegionRole: String, Sendable, Hashable, CaseIterable {
    /// The initial primary, which has accepted local writes since the deployment was created.
    case primary
    /// Receives writes from the acting primary, and can be promoted.
    case secondary
    /// A region that has become the acting primary by a promotion, and accepts local writes.
    case promotedSecondary
    /// Was the acting primary until it was demoted; must be readmitted before it can be promoted again.
    case demotedPrimary

    /// Whether the region accepts local writes.
    ///
    /// This holds for exactly one region of a deployment.
    public var isActingPrimary: Bool { self == .primary || self == .promotedSecondary }

    /// Whether a region with this role and `state` is a demoted primary that sends heartbeats again.
    ///
    /// Such a region must be readmitted before it can be promoted.
    package func awaitsReadmission(_ state: RegionState) -> Bool { self == .demotedPrimary && state == .recovering }
}

/// The health of a region, as its heartbeats show it.
public enum RegionState: String, Sendable, Hashable, CaseIterable {
    /// The last heartbeat came less than `suspectAfter` ago.
    case healthy
    /// No heartbeat has come for at least `suspectAfter`.
    case suspect
    /// The region was demoted, and has sent no heartbeat since or has fallen silent again.
    case failed
    /// The region sends heartbeats again after it was suspect or failed, but does not count as healthy yet.
    case recovering

    /// Whether heartbeats arrive from the region.
    var isLive: Bool { self == .healthy || self == .recovering }
}

/// What the machine knows about one region.
public struct RegionStatus: Sendable, Hashable {
    /// The region.
    public var region: RegionID
    /// The region's current role.
    public var role: RegionRole
    /// The region's current health.
    public var state: RegionState
    /// The time when the region last sent a heartbeat, or was promoted, readmitted or added.
    ///
    /// It is never later than the machine's time.
    public var lastSeen: Timestamp

    /// Creates a status from its properties.
    public init(region: RegionID, role: RegionRole, state: RegionState, lastSeen: Timestamp) {
        self.region = region
        self.role = role
        self.state = state
        self.lastSeen = lastSeen
    }

    /// Whether the region is a demoted primary that sends heartbeats again, and so is waiting to be readmitted.
    package var awaitsReadmission: Bool { role.awaitsReadmission(state) }
}

/// One region in a ``FailoverMachine/Snapshot``: its status.
public typealias RegionSnapshot = RegionStatus
