/// The regions of a deployment and its failover settings.
public struct FailoverConfiguration: Sendable, Hashable {
    /// The maximum number of regions in a deployment.
    public static let regionsMax = 256
    /// The maximum number of events in a history.
    public static let historyCapacityMax = 1_000_000
    /// The upper limit of `suspectAfterMilliseconds` and `detectorPauseAfterMilliseconds`: 366 days.
    public static let silenceMillisecondsMax: Int64 = 366 * 24 * 60 * 60 * 1000
    /// The range of valid lease durations, in milliseconds: 4 ms to one hour.
    public static let leaseMillisecondsRange: ClosedRange<Int64> = 4...3_600_000
    /// The value of ``FailoverError/field`` in errors that concern the lease duration.
    package static let leaseField = "leaseMs"

    /// The region in which the controller runs.
    ///
    /// The controller sends the heartbeats of this region, which must be one of ``regions``. It is the initial primary,
    /// unless ``firstPrimary`` names another region. Changing this value later changes no region's role.
    public var local: RegionID
    /// The initial primary of a new deployment; nil for ``local``.
    ///
    /// It must be one of ``regions``. An existing deployment ignores it, and ``FailoverMachine/configuration`` always
    /// has nil here.
    public var firstPrimary: RegionID?
    /// The regions, in the order of preference for promotion within a tier.
    ///
    /// The list has 1 to ``regionsMax`` regions, without duplicates.
    public var regions: [RegionID]
    /// The regions that may be promoted, best tier first.
    ///
    /// Within a tier, the declared order decides between equal candidates. An empty list means one tier with all
    /// regions. Otherwise, a region outside the tiers is never promoted. Each tier has at least one region, and no
    /// region is listed twice.
    public var tiers: [[RegionID]]
    /// How long a region may be silent before it becomes suspect, in milliseconds.
    ///
    /// The valid range is 1 to ``silenceMillisecondsMax``.
    public var suspectAfterMilliseconds: Int64
    /// The maximum number of events in the history; 0 keeps none.
    ///
    /// At most ``historyCapacityMax``. The machine itself keeps no history: it returns the events to its caller.
    public var historyCapacity: Int
    /// The gap between two runs (ticks) of the failure detector that shows that it was itself stalled, in milliseconds.
    ///
    /// A tick after such a gap marks no region as suspect, because the detector may have missed heartbeats. The valid
    /// range is 1 to ``silenceMillisecondsMax``; nil turns pause detection off.
    public var detectorPauseAfterMilliseconds: Int64?
    /// Whether the controller may promote a region without a command from an operator.
    ///
    /// The machine itself never starts a failover. Automatic failover is safe only with a replicated log or with a
    /// single controller.
    public var automaticFailover: Bool
    /// The duration of the primary's lease, in milliseconds; nil means one second.
    ///
    /// If this is set, or a lease was granted, each change of primary waits for the duration plus 25 %, so that no two
    /// regions write at the same time. Choose at least five times the round-trip time to the controller, within
    /// ``leaseMillisecondsRange``.
    public var leaseMilliseconds: Int64?

    /// Creates a configuration without checking it.
    ///
    /// ``validate()`` checks it, and so does every function that takes a configuration.
    ///
    /// - Parameters:
    ///   - local: The region in which the controller runs, which is also the initial primary.
    ///   - regions: The regions, in the order of preference for promotion.
    ///   - tiers: The regions that may be promoted, best tier first; empty means one tier of all regions.
    ///   - suspectAfterMilliseconds: How long a region may be silent before it becomes suspect.
    ///   - historyCapacity: The maximum number of events in the history.
    ///   - detectorPauseAfterMilliseconds: The gap between two ticks that counts as a pause of the detector itself.
    ///   - automaticFailover: Whether the controller may promote a region without a command from an operator.
    public init(
        local: RegionID,
        regions: [RegionID],
        tiers: [[RegionID]] = [],
        suspectAfterMilliseconds: Int64 = 15_000,
        historyCapacity: Int = 256,
        detectorPauseAfterMilliseconds: Int64? = nil,
        automaticFailover: Bool = false
    ) {
        self.local = local
        self.regions = regions
        self.tiers = tiers
        self.suspectAfterMilliseconds = suspectAfterMilliseconds
        self.historyCapacity = historyCapacity
        self.detectorPauseAfterMilliseconds = detectorPauseAfterMilliseconds
        self.automaticFailover = automaticFailover
    }

    /// Creates a configuration for a controller that runs outside the initial primary.
    ///
    /// Such a controller survives the failure of the primary region, and so can detect it. The other settings have
    /// their default values.
    ///
    /// - Parameters:
    ///   - local: The region in which the controller runs.
    ///   - firstPrimary: The initial primary.
    ///   - regions: The regions, in the order of preference for promotion.
    public init(local: RegionID, firstPrimary: RegionID, regions: [RegionID]) {
        self.init(local: local, regions: regions)
        self.firstPrimary = firstPrimary
    }

    /// Checks that every setting is within its limits, and that every region that a setting names is in ``regions``.
    ///
    /// - Throws: ``FailoverError/Code-swift.struct/invalidConfiguration`` with the first field that is wrong:
    ///   `regions`, `local`, `firstPrimary`, `tiers`, `suspectAfterMs`, `historyCapacity`, `leaseMs` or
    ///   `detectorPauseAfterMs`.
    public func validate() throws(FailoverError) {
        try validateRegions()
        try validateTiers()
        try validateNumbers()
    }
}

extension FailoverConfiguration {
    private func validateRegions() throws(FailoverError) {
        guard !regions.isEmpty else {
            throw .invalidConfiguration(field: "regions", "The deployment has no region; name at least one.")
        }
        guard regions.count <= Self.regionsMax else {
            throw .invalidConfiguration(
                field: "regions",
                "The deployment has \(regions.count) regions; at most \(Self.regionsMax) are possible."
            )
        }
        var known: Set<RegionID> = []
        for region in regions {
            guard known.insert(region).inserted else {
                throw .invalidConfiguration(
                    field: "regions",
                    "Region '\(region)' is listed twice; list each region once.",
                    region: region
                )
            }
        }
        guard known.contains(local) else {
            throw .invalidConfiguration(
                field: "local",
                "The local region '\(local)' is not one of the regions; add it to them, or correct its name.",
                region: local
            )
        }
        if let firstPrimary, !known.contains(firstPrimary) {
            throw .invalidConfiguration(
                field: "firstPrimary",
                "The first primary '\(firstPrimary)' is not one of the regions; add it to them, or correct its name.",
                region: firstPrimary
            )
        }
    }

    /// This configuration without ``firstPrimary``, which applies only when a deployment is created.
    var ofExisting: Self {
        var configuration = self
        configuration.firstPrimary = nil
        return configuration
    }

    private func validateTiers() throws(FailoverError) {
        let known = Set(regions)
        var tiered: Set<RegionID> = []
        for (number, tier) in tiers.enumerated() {
            guard !tier.isEmpty else {
                throw .invalidConfiguration(field: "tiers", "Tier \(number) is empty; remove it, or add a region.")
            }
            for region in tier {
                guard known.contains(region) else {
                    throw .invalidConfiguration(
                        field: "tiers",
                        "Tier \(number) names '\(region)', which is not one of the regions; correct its name.",
                        region: region
                    )
                }
                guard tiered.insert(region).inserted else {
                    throw .invalidConfiguration(
                        field: "tiers",
                        "Tier \(number) names '\(region)' a second time; list each region only once, in one tier.",
                        region: region
                    )
                }
            }
        }
    }

    private func validateNumbers() throws(FailoverError) {
        guard suspectAfterMilliseconds >= 1, suspectAfterMilliseconds <= Self.silenceMillisecondsMax else {
            throw .invalidConfiguration(
                field: "suspectAfterMs",
                "suspectAfter is \(suspectAfterMilliseconds) ms; it must be 1 to \(Self.silenceMillisecondsMax) ms."
            )
        }
        guard historyCapacity >= 0, historyCapacity <= Self.historyCapacityMax else {
            throw .invalidConfiguration(
                field: "historyCapacity",
                "historyCapacity is \(historyCapacity); it must be 0 to \(Self.historyCapacityMax) events."
            )
        }
        if let leaseMilliseconds, !Self.leaseMillisecondsRange.contains(leaseMilliseconds) {
            let (least, most) = (Self.leaseMillisecondsRange.lowerBound, Self.leaseMillisecondsRange.upperBound)
            throw .invalidConfiguration(
                field: Self.leaseField,
                "The lease is \(leaseMilliseconds) ms; it must be \(least) to \(most) ms, or left out."
            )
        }
        guard let pause = detectorPauseAfterMilliseconds else { return }
        guard pause >= 1, pause <= Self.silenceMillisecondsMax else {
            throw .invalidConfiguration(
                field: "detectorPauseAfterMs",
                "detectorPauseAfter is \(pause) ms; it must be 1 to \(Self.silenceMillisecondsMax) ms, or left out."
            )
        }
    }
}
