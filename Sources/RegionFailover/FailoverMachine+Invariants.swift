extension FailoverMachine {
    /// Verifies the invariants of the machine's state.
    ///
    /// A machine that was created or restored always passes. Call this where the state changes in another way, such as
    /// through a replicated log, to stop before a wrong state spreads.
    ///
    /// - Throws: ``FailoverError/Code-swift.struct/invariantViolated``, unless exactly one region is the acting
    ///   primary, the regions are those of the configuration, each once, the epoch is at least 1, every demoted primary
    ///   is failed or recovering, and nothing was seen after the machine's time.
    /// - Complexity: O(*r* log *r*), where *r* is the number of regions.
    public func checkInvariants() throws(FailoverError) {
        guard epoch >= 1 else { throw .invariantViolated("the epoch is 0, but epochs begin with 1") }
        try checkMembers()
        for status in regions { try check(status) }
        let leaders = regions.count(where: \.role.isActingPrimary)
        guard leaders == 1 else { throw .invariantViolated("\(leaders) regions are the acting primary, not one") }
        guard (lastTick ?? time) <= time else { throw .invariantViolated("the last tick is later than the time") }
        let lengths = (configuration.leaseMilliseconds ?? 0)...FailoverConfiguration.leaseMillisecondsRange.upperBound
        guard lengths.contains(leases.longestMilliseconds) else {
            throw .invariantViolated("the longest lease of the epoch is \(leases.longestMilliseconds) ms")
        }
        if let successor = leases.closing?.successor, index(of: successor).map({ regions[$0].role }) != .secondary {
            throw .invariantViolated(
                "region '\(successor)' is the designated successor, but is not a secondary",
                region: successor
            )
        }
    }

    private func check(_ status: RegionStatus) throws(FailoverError) {
        guard status.role != .demotedPrimary || status.state == .failed || status.state == .recovering else {
            throw .invariantViolated(
                "region '\(status.region)' is a demoted primary and \(status.state.rawValue)",
                region: status.region
            )
        }
        guard status.lastSeen <= time else {
            throw .invariantViolated(
                "region '\(status.region)' was last seen after the time of the last command",
                region: status.region
            )
        }
    }

    /// Checks that `regions` is sorted and has exactly the regions of the configuration.
    ///
    /// The binary search finds every configured region only if the array is sorted. If the number of elements is right
    /// too, no region is unknown or listed twice.
    private func checkMembers() throws(FailoverError) {
        for region in configuration.regions where index(of: region) == nil {
            throw .invariantViolated("region '\(region)' is configured but has no state", region: region)
        }
        guard regions.count == configuration.regions.count else {
            throw .invariantViolated(
                "\(regions.count) regions have state, but \(configuration.regions.count) are configured"
            )
        }
    }

    /// Stops a debug build if a command has broken an invariant.
    func assertInvariants() {
        assert((try? checkInvariants()) != nil, "a command broke an invariant: \(self)")
    }
}
