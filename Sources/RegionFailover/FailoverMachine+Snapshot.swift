extension FailoverMachine {
    /// The complete state of a machine, to be stored and restored.
    public struct Snapshot: Sendable, Hashable {
        /// The regions of the deployment and its failover settings.
        public var configuration: FailoverConfiguration
        /// The fencing epoch.
        public var epoch: UInt64
        /// The time of the last command.
        public var time: Timestamp
        /// The time of the detector's last run; nil before the first.
        public var lastTick: Timestamp?
        /// Every region's status, in byte order of the names.
        public var regions: [RegionSnapshot]
        /// The lease state of this epoch, including any pending change of primary.
        public var leases = LeaseRecord()

        /// Creates a snapshot from its properties; the regions can be in any order.
        ///
        /// This checks nothing: ``FailoverMachine/init(restoring:)`` does.
        public init(
            configuration: FailoverConfiguration,
            epoch: UInt64,
            time: Timestamp,
            lastTick: Timestamp?,
            regions: [RegionSnapshot]
        ) {
            self.configuration = configuration
            self.epoch = epoch
            self.time = time
            self.lastTick = lastTick
            self.regions = regions
        }
    }

    /// The complete state.
    ///
    /// A machine restored from it is equal to this one.
    public var snapshot: Snapshot {
        var snapshot = Snapshot(
            configuration: configuration,
            epoch: epoch,
            time: time,
            lastTick: lastTick,
            regions: regions
        )
        snapshot.leases = leases
        return snapshot
    }

    /// Restores a machine from a snapshot.
    ///
    /// Call ``resume(now:)`` next, unless the next commands continue at the time of the snapshot.
    ///
    /// - Parameter snapshot: The state; it is verified, because it can come from a damaged source.
    /// - Throws: ``FailoverError/Code-swift.struct/invalidConfiguration``, or
    ///   ``FailoverError/Code-swift.struct/invariantViolated`` when the state contradicts itself.
    public init(restoring snapshot: Snapshot) throws(FailoverError) {
        try snapshot.configuration.validate()
        self.configuration = snapshot.configuration.ofExisting
        self.epoch = snapshot.epoch
        self.time = snapshot.time
        self.lastTick = snapshot.lastTick
        self.regions = snapshot.regions.sorted { $0.region < $1.region }
        leases = snapshot.leases
        // A snapshot built with the public initialiser has an empty lease record, so apply the configured duration.
        leases.longestMilliseconds = max(leases.longestMilliseconds, configuration.leaseMilliseconds ?? 0)
        try checkInvariants()
    }
}
