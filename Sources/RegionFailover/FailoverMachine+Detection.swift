extension FailoverMachine {
    /// Records a heartbeat of a region.
    ///
    /// A suspect or failed region becomes recovering, and a recovering one becomes healthy with the next heartbeat. A
    /// demoted primary stays recovering until it is readmitted, because it may still miss writes.
    ///
    /// - Parameters:
    ///   - region: The region that has sent the heartbeat.
    ///   - now: The time of the heartbeat.
    /// - Returns: `recovering` or `healthy`, if the state changed.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    public mutating func heartbeat(_ region: RegionID, now: Timestamp) throws(FailoverError) -> [FailoverEvent] {
        try record(.heartbeat, from: region, now: now)
    }

    /// A sign that a region is alive.
    package enum Contact: Sendable {
        /// The region has sent a heartbeat or a lease request.
        case heartbeat
        /// The region has responded to a batch or a probe.
        ///
        /// That keeps a secondary healthy. It has no effect for the primary, because it shows neither that the region
        /// serves clients, nor that its own requests reach the controller.
        case response
    }

    /// Records a sign of life, and returns the events of ``heartbeat(_:now:)``.
    package mutating func record(_ contact: Contact, from region: RegionID, now: Timestamp) throws(FailoverError)
        -> [FailoverEvent]
    {
        let index = try find(region)
        let isPrimary = regions[index].role.isActingPrimary
        guard contact == .heartbeat || !isPrimary else { return [] }
        advance(to: now)
        regions[index].lastSeen = time
        let events = transition(index, to: regions[index].stateAfterHeartbeat)
        if isPrimary {
            leases.heardSincePromotion = nil
            // The only reason for an automatic failover is that the primary is silent, so its heartbeat aborts the
            // failover.
            if leases.closing?.kind == .automaticFailover { leases.closing = nil }
        } else if contact == .heartbeat {
            leases.heardSincePromotion?.insert(region)
        }
        assertInvariants()
        return events
    }

    /// Whether a sign of life changes more than the region's last-seen time, so that it needs a commit.
    package func needsCommit(_ contact: Contact, from region: RegionID) throws(FailoverError) -> Bool {
        let status = try status(of: region)
        guard contact == .heartbeat || !status.role.isActingPrimary else { return false }
        return status.stateAfterHeartbeat != status.state
            || contact == .heartbeat && leases.heardSincePromotion?.contains(region) == false
    }

    /// Runs the failure detector, which changes the state of each region without recent heartbeats, even the local one.
    ///
    /// A region whose silence is at least `suspectAfterMilliseconds` becomes suspect; a demoted primary becomes failed.
    /// If `detectorPauseAfterMilliseconds` is set and at least that time has passed since the last tick, the detector
    /// itself was paused. Then no region becomes suspect, and every region counts as seen now.
    ///
    /// - Parameter now: The time up to which the silence is measured.
    /// - Returns: `suspect` and `failed` in byte order of the regions, or `detectorPaused` alone.
    public mutating func tick(now: Timestamp) -> [FailoverEvent] {
        advance(to: now)
        var events: [FailoverEvent] = []
        if detectorHasSlept {
            for index in regions.indices { regions[index].lastSeen = time }
            events.append(FailoverEvent(kind: .detectorPaused, at: time))
        } else {
            for index in regions.indices where isSilent(regions[index]) {
                events += transition(index, to: regions[index].stateAfterSilence)
            }
        }
        lastTick = time
        assertInvariants()
        return events
    }

    /// Updates the regions' last-seen times from an observer's report, and then runs the failure detector.
    ///
    /// This is for a replicated machine: one observer receives the heartbeats, and reports how long each region has
    /// been silent. The report never moves the last-seen time of a region back. It does not make a suspect or failed
    /// region recover: that takes ``heartbeat(_:now:)``.
    ///
    /// - Parameters:
    ///   - silences: How long regions have been silent at `now`, in milliseconds. Regions that are not listed keep
    ///     their last-seen time, and unknown regions are ignored.
    ///   - now: The time up to which the silence is measured.
    /// - Returns: The same events as ``tick(now:)``.
    public mutating func observe(silences: [RegionID: Int64], now: Timestamp) -> [FailoverEvent] {
        advance(to: now)
        for index in regions.indices {
            guard let silence = silences[regions[index].region] else { continue }
            regions[index].lastSeen = max(regions[index].lastSeen, time.advanced(by: -max(0, silence)))
        }
        return tick(now: now)
    }

    /// How long the failure detector may sleep before its next tick, in milliseconds.
    package func millisecondsUntilTick(now: Timestamp) -> Int64 {
        let limit = configuration.suspectAfterMilliseconds
        // Tick when the next region would become suspect. No region accepts writes during a pending change of primary,
        // so tick every 50 ms then.
        let deadlines = regions.map { limit - max(0, now.milliseconds(since: $0.lastSeen)) }.filter { $0 > 0 }
        let due = leases.closing != nil ? 50 : deadlines.min() ?? .max
        return max(1, min(limit / 4, due))
    }

    private var detectorHasSlept: Bool {
        guard let limit = configuration.detectorPauseAfterMilliseconds, let lastTick else { return false }
        return time.milliseconds(since: lastTick) >= limit
    }

    private func isSilent(_ status: RegionStatus) -> Bool {
        time.milliseconds(since: status.lastSeen) >= configuration.suspectAfterMilliseconds
    }

    /// Sets the state of a region, and returns an event if the state has changed.
    private mutating func transition(_ index: Int, to state: RegionState) -> [FailoverEvent] {
        guard regions[index].state != state else { return [] }
        regions[index].state = state
        return [FailoverEvent(kind: state.event, at: time, region: regions[index].region)]
    }
}

extension RegionStatus {
    fileprivate var stateAfterHeartbeat: RegionState {
        switch state {
        case .suspect, .failed: .recovering
        case .recovering: role == .demotedPrimary ? .recovering : .healthy
        case .healthy: .healthy
        }
    }

    fileprivate var stateAfterSilence: RegionState {
        switch state {
        case .healthy, .recovering: role == .demotedPrimary ? .failed : .suspect
        case .suspect, .failed: state
        }
    }
}

extension RegionState {
    fileprivate var event: FailoverEvent.Kind {
        switch self {
        case .healthy: .healthy
        case .suspect: .suspect
        case .failed: .failed
        case .recovering: .recovering
        }
    }
}
