/// A deterministic state machine that decides which region is the primary, from heartbeats and operator commands.
///
/// The machine is a value: it reads no clock, takes no lock and does no I/O. Each command changes the value and returns
/// the ``FailoverEvent``s that describe the change, in order. The machine stores neither history nor queues. The caller
/// stores the events, and passes summaries of the queues, which it reads in the same transaction. The same calls always
/// produce the same events and the same state, so commands can be replicated through a log, and a failed run can be
/// reproduced.
///
/// The last parameter of every command is the time. If `now` is before the machine's ``time``, the command uses
/// ``time`` instead. A command that throws changes nothing, not even the time. A region that is missing in `pending`
/// counts as a region with an empty queue.
public struct FailoverMachine: Sendable, Hashable {
    /// The regions of the deployment and its failover settings.
    public internal(set) var configuration: FailoverConfiguration
    /// The epoch, which serves as a fencing token: it starts at 1 and grows by one with every change of primary.
    public internal(set) var epoch: UInt64
    /// The time of the last command that succeeded.
    public internal(set) var time: Timestamp
    /// The lease state of this epoch, including any pending change of primary.
    public internal(set) var leases = LeaseRecord()
    /// The time of the last ``tick(now:)``; nil before the first.
    var lastTick: Timestamp?
    /// The regions, sorted by the bytes of their names.
    ///
    /// The binary search needs this order. It also makes the events independent of the order in the configuration.
    var regions: [RegionStatus]
    /// Whether the machine decides as release 1.5.0 did, which the entries of a log before version 12 require.
    ///
    /// Under those rules, an incomplete region can be promoted, and neither grants nor heartbeats are recorded. The
    /// flag is not part of a snapshot.
    package var hasLegacyRules = false

    /// Creates the machine of a new deployment.
    ///
    /// The initial primary gets the role `primary`, and every other region is a secondary. All regions are healthy and
    /// count as seen at `now`, and the epoch is 1.
    ///
    /// - Parameters:
    ///   - configuration: The regions and the failover settings.
    ///   - now: The time at which the deployment begins.
    /// - Throws: ``FailoverError/Code-swift.struct/invalidConfiguration``, naming the field.
    public init(configuration: FailoverConfiguration, now: Timestamp) throws(FailoverError) {
        try configuration.validate()
        let first = configuration.firstPrimary ?? configuration.local
        self.configuration = configuration.ofExisting
        self.epoch = 1
        self.time = now
        self.regions = configuration.regions.sorted().map { region in
            let role: RegionRole = region == first ? .primary : .secondary
            return RegionStatus(region: region, role: role, state: .healthy, lastSeen: now)
        }
        leases.longestMilliseconds = configuration.leaseMilliseconds ?? 0
        assertInvariants()
    }

    /// Advances the time after a restart, without counting the downtime as silence.
    ///
    /// The last-seen times of the regions and the time of the last tick move forward by the length of the downtime, so
    /// no region becomes suspect because of the restart.
    ///
    /// - Parameter now: The current time; a time before ``time`` counts as ``time``.
    public mutating func resume(now: Timestamp) {
        let before = time
        advance(to: now)
        for index in regions.indices {
            regions[index].lastSeen = regions[index].lastSeen.moved(from: before, to: time)
        }
        lastTick = lastTick?.moved(from: before, to: time)
        assertInvariants()
    }

    /// Sets the time, forward or backward, and counts every region as seen at that time.
    ///
    /// This is for a caller whose clock was wrong.
    ///
    /// - Parameter now: The correct time.
    /// - Returns: `detectorPaused`.
    package mutating func setTime(_ now: Timestamp) -> [FailoverEvent] {
        if let left = leases.closing?.deadline.milliseconds(since: time) {
            leases.closing?.deadline = now.advanced(by: left)
        }
        time = now
        for index in regions.indices { regions[index].lastSeen = now }
        lastTick = lastTick == nil ? nil : now
        assertInvariants()
        return [FailoverEvent(kind: .detectorPaused, at: now)]
    }

    /// Advances the time; it never goes back.
    ///
    /// A caller that records an event of its own, such as `replayed`, uses the result as the time of the event.
    ///
    /// - Parameter now: The caller's time.
    /// - Returns: The machine's time: the later of `now` and the previous time.
    @discardableResult
    public mutating func advance(to now: Timestamp) -> Timestamp {
        time = max(time, now)
        return time
    }
}

extension Timestamp {
    /// This time, shifted by the interval from `start` to `end`; the result is never later than `end`.
    fileprivate func moved(from start: Timestamp, to end: Timestamp) -> Timestamp {
        let distance = start.milliseconds(since: self)
        return end.advanced(by: distance > 0 ? -distance : 0)
    }
}

// MARK: - Reads

extension FailoverMachine {
    /// Every region's status, in byte order of the names.
    public var statuses: [RegionStatus] { regions }

    /// The region that accepts local writes.
    ///
    /// - Complexity: O(*r*), where *r* is the number of regions.
    public var actingPrimary: RegionID { regions[actingPrimaryIndex].region }

    /// A region's status.
    ///
    /// - Parameter region: A region of the deployment.
    /// - Returns: Its role, its state and when it was last seen.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    /// - Complexity: O(log *r*), where *r* is the number of regions.
    public func status(of region: RegionID) throws(FailoverError) -> RegionStatus { regions[try find(region)] }

    /// A region's role.
    ///
    /// - Parameter region: A region of the deployment.
    /// - Returns: Its current role.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    public func role(of region: RegionID) throws(FailoverError) -> RegionRole { try status(of: region).role }

    /// A region's state.
    ///
    /// - Parameter region: A region of the deployment.
    /// - Returns: Its current health.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    public func state(of region: RegionID) throws(FailoverError) -> RegionState { try status(of: region).state }

    /// Throws if the acting primary has changed since the caller read the epoch.
    ///
    /// The commands with a parameter `ifEpoch` call this first. Call it yourself before any other write that must be
    /// fenced.
    ///
    /// - Parameter expected: The epoch that the caller expects; nil skips the check.
    /// - Throws: ``FailoverError/Code-swift.struct/staleEpoch`` with the current epoch, if it differs from `expected`.
    public func checkEpoch(_ expected: UInt64?) throws(FailoverError) {
        guard let expected else { return }
        guard expected == epoch else { throw .staleEpoch(expected, current: epoch) }
    }
}

// MARK: - Search

extension FailoverMachine {
    /// The index of a region in `regions`.
    func find(_ region: RegionID) throws(FailoverError) -> Int {
        guard let index = index(of: region) else { throw .unknownRegion(region) }
        return index
    }

    /// The index of a region in `regions`; nil if the region is not in the deployment.
    func index(of region: RegionID) -> Int? {
        var low = 0
        var high = regions.count
        while low < high {
            let middle = (low + high) / 2
            if regions[middle].region < region { low = middle + 1 } else { high = middle }
        }
        guard low < regions.count, regions[low].region == region else { return nil }
        return low
    }

    /// The index of the acting primary in `regions`.
    var actingPrimaryIndex: Int {
        guard let index = regions.firstIndex(where: { $0.role.isActingPrimary }) else {
            preconditionFailure("no region of \(regions.count) is the acting primary at epoch \(epoch)")
        }
        return index
    }
}
