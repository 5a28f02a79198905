/// An error of the failover machine; the command has changed nothing.
///
/// Branch on ``code-swift.property``, and show ``message`` to operators. Minor releases may add codes, so a `switch`
/// over a code needs a `default`.
public struct FailoverError: Error, Sendable, Hashable {
    /// The kind of an error, which tells the caller how to handle it.
    public struct Code: Sendable, Hashable, CustomStringConvertible {
        private enum Wrapped: String {
            case unknownRegion, noSecondaryAvailable, illegalTransition, replayPending
            case needsResync, staleEpoch, invalidConfiguration, invariantViolated
        }
        private let wrapped: Wrapped
        private init(_ wrapped: Wrapped) { self.wrapped = wrapped }

        /// The region is not part of the deployment.
        ///
        /// Correct its name, or add it with `configure`.
        public static var unknownRegion: Self { Self(.unknownRegion) }
        /// No region may take over from the failed one.
        ///
        /// The failed region is still the acting primary. Bring a secondary back (a heartbeat makes it recovering), or
        /// readmit one.
        public static var noSecondaryAvailable: Self { Self(.noSecondaryAvailable) }
        /// The region's role or state does not allow the command.
        ///
        /// The error carries the role, the state and the name of the command.
        public static var illegalTransition: Self { Self(.illegalTransition) }
        /// The region has not received all its writes yet; the error's `count` is the number of outstanding ones.
        ///
        /// Let the replay of its queue finish, or use `force`.
        public static var replayPending: Self { Self(.replayPending) }
        /// Writes for the region were dropped or damaged, so replay alone cannot bring it up to date.
        ///
        /// Resynchronise the region, with the steps in the error's message; or use `force`.
        public static var needsResync: Self { Self(.needsResync) }
        /// The acting primary has changed since the caller read the epoch.
        ///
        /// The caller is fenced off: it must read the state again before it decides anything.
        public static var staleEpoch: Self { Self(.staleEpoch) }
        /// A name, a limit or a list in the configuration is wrong; `field` says which.
        ///
        /// Correct that field.
        public static var invalidConfiguration: Self { Self(.invalidConfiguration) }
        /// The stored state violates an invariant of the machine.
        ///
        /// This indicates corruption or a defect, so do not retry. Stop, keep the store as it is, and check it.
        public static var invariantViolated: Self { Self(.invariantViolated) }

        /// The code's name, such as `staleEpoch`; it is stable, and can be used in log fields.
        public var description: String { wrapped.rawValue }
    }

    /// The kind of the error, which tells the caller how to handle it.
    public var code: Code
    /// A human-readable message: what was refused, for which region, and what to do next.
    public var message: String
    /// The region that caused the error; with `noSecondaryAvailable`, the failed region.
    public var region: RegionID?
    /// The role of `region`, if the code is `illegalTransition`.
    public var role: RegionRole?
    /// The state of `region`, if the code is `illegalTransition`.
    public var state: RegionState?
    /// The command that was refused, such as `readmit`, if the code is `illegalTransition`.
    public var attempted: String?
    /// The number of writes that the region has not received, if the code is `replayPending`.
    public var count: UInt64?
    /// The current epoch, if the code is `staleEpoch`.
    public var currentEpoch: UInt64?
    /// The name of the invalid setting, if the code is `invalidConfiguration`.
    public var field: String?

    /// Creates an error from its properties.
    public init(
        code: Code,
        message: String,
        region: RegionID? = nil,
        role: RegionRole? = nil,
        state: RegionState? = nil,
        attempted: String? = nil,
        count: UInt64? = nil,
        currentEpoch: UInt64? = nil,
        field: String? = nil
    ) {
        self.code = code
        self.message = message
        self.region = region
        self.role = role
        self.state = state
        self.attempted = attempted
        self.count = count
        self.currentEpoch = currentEpoch
        self.field = field
    }
}

extension FailoverError: CustomStringConvertible {
    /// The code and the message, on one line.
    public var description: String { "\(code): \(message)" }
}

extension FailoverError {
    static func unknownRegion(_ region: RegionID) -> Self {
        Self(
            code: .unknownRegion,
            message: "Region '\(region)' is not part of this deployment. Check its spelling, or add it with configure.",
            region: region
        )
    }

    static func noSecondaryAvailable(failed: RegionID, reason: String?) -> Self {
        let advice =
            "The successor must be a healthy or recovering secondary that is in a tier. Restore the heartbeats of a "
            + "secondary, or readmit a demoted region."
        return Self(
            code: .noSecondaryAvailable,
            message: "No region can take over from '\(failed)', which stays the acting primary. \(reason ?? advice)",
            region: failed
        )
    }

    static func illegalTransition(_ status: RegionStatus, attempted: String, _ advice: String) -> Self {
        Self(
            code: .illegalTransition,
            message: "\(attempted) is not possible: region '\(status.region)' is \(status.role.rawValue) and "
                + "\(status.state.rawValue). \(advice)",
            region: status.region,
            role: status.role,
            state: status.state,
            attempted: attempted
        )
    }

    static func replayPending(_ region: RegionID, count: UInt64, _ advice: String) -> Self {
        Self(
            code: .replayPending,
            message: "Region '\(region)' has not received \(count) \(count == 1 ? "write" : "writes"). \(advice)",
            region: region,
            count: count
        )
    }

    static func needsResync(_ region: RegionID, _ advice: String) -> Self {
        Self(
            code: .needsResync,
            message: "Region '\(region)' lacks writes that replay cannot deliver. With write-ahead replication, "
                + "the replication status shows the repair. Otherwise resynchronise it\(advice) "
                + ResyncAdvice.steps(region: region.rawValue),
            region: region
        )
    }

    static func staleEpoch(_ given: UInt64, current: UInt64) -> Self {
        Self(
            code: .staleEpoch,
            message: "The caller expects epoch \(given), but the current epoch is \(current): the acting primary has "
                + "changed. Read the new acting primary before you decide again.",
            currentEpoch: current
        )
    }

    static func invalidConfiguration(field: String, _ message: String, region: RegionID? = nil) -> Self {
        Self(code: .invalidConfiguration, message: message, region: region, field: field)
    }

    static func invariantViolated(_ what: String, region: RegionID? = nil) -> Self {
        Self(
            code: .invariantViolated,
            message: "The controller's state is inconsistent: \(what). Stop the service, leave the store unchanged, "
                + "and run 'holdfast check STORE'.",
            region: region
        )
    }
}
