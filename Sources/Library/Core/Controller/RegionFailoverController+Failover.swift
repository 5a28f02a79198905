public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension RegionFailoverController {
    /// Records a heartbeat of a region.
    ///
    /// The first heartbeat makes a suspect or failed region recovering, and the next one makes it healthy. A demoted
    /// primary stays recovering until it is readmitted. A transaction is needed only if the state changes. Any other
    /// heartbeat is kept in memory, and stored with the next commit.
    ///
    /// A ``ReplayService`` that is backing off after a failed send to the region retries at once, unless the region
    /// itself requested the delay. Each batch that a service delivers counts as a heartbeat too.
    ///
    /// - Returns: The event of the change; none if the state is the same.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `poisoned` or `ioFailed`.
    @discardableResult
    public func heartbeat(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent] {
        try await heartbeat(region, FailoverCommand.Context())
    }

    func heartbeat(_ region: RegionID, _ context: FailoverCommand.Context) async throws(HoldfastError)
        -> [FailoverEvent]
    {
        try store.checkUsable()
        if context.ifEpoch != nil { try context.check(failover.committed) }
        let isNoted = try failover.recordInMemory(.heartbeat, from: region)
        // Wake the region's replay before storing the heartbeat: the region is reachable even if its new state cannot
        // be stored, for example on a full disk.
        store.heartbeats.wake(region)
        return isNoted ? [] : try await commit(FailoverCommand.heartbeat(region).with(context)).events
    }

    /// Records that a region has responded to a batch or a probe.
    func recordResponse(from region: RegionID) async throws(HoldfastError) -> [FailoverEvent] {
        let contact: FailoverMachine.Contact = store.options.isPartOfService ? .heartbeat : .response
        let machine = failover.committed
        let (seen, needsCommit) = try mappingFailoverErrors { () throws(FailoverError) in
            (try machine.status(of: region).lastSeen, try machine.needsCommit(contact, from: region))
        }
        // Throttle the updates: a region can receive thousands of batches a second, and each new last-seen time would
        // make the next commit write an extra page.
        guard needsCommit || now.milliseconds(since: seen) >= FailoverState.behindMilliseconds else { return [] }
        guard contact == .response else { return try await heartbeat(region) }
        store.heartbeats.wake(region)
        if region == machine.actingPrimary { return [] }
        return try failover.recordInMemory(contact, from: region) ? [] : try await commit(.response(region)).events
    }

    /// Runs the failure detector once: marks the regions that have sent no heartbeat for too long as suspect or failed.
    ///
    /// It also drops the entries that are older than their queue's age limit, if the policy is to drop, and updates the
    /// gauges. If it fails, ``health()`` has the error.
    ///
    /// Call it a few times per `suspectAfterMilliseconds`, or use ``run()``. With `automaticFailover`, it replaces a
    /// suspect acting primary, if another region can take over. If the failover must wait for a lease or for the
    /// successor's queue, the tick only begins it, and the first tick or lease request after that wait completes it.
    ///
    /// - Returns: The events of the regions that became suspect or failed or lost entries, and of a promotion.
    /// - Throws: ``HoldfastError``, with `closed`, `poisoned` or `ioFailed`.
    /// - Complexity: No transaction if nothing changes, except one in each quarter of `suspectAfterMilliseconds`, which
    ///   stores the regions' silence.
    @discardableResult
    public func tick() async throws(HoldfastError) -> [FailoverEvent] {
        do throws(HoldfastError) {
            let events = try await tickOnce()
            tickFailure = nil
            return events
        } catch {
            tickFailure = error
            throw error
        }
    }

    private func tickOnce() async throws(HoldfastError) -> [FailoverEvent] {
        try store.checkUsable()
        var events = try await pollQueues()
        let interval = configuration.suspectAfterMilliseconds / 4
        let clock = clock
        let isDue = failover.millisecondsSinceStored(now: clock.now) >= max(1, interval)
        let isDone = isDue ? false : try failover.tickInMemory()
        if !isDone {
            events += try await store.transact { (transaction) throws(HoldfastError) in
                // Force a commit even if nothing else changes, so that the store records how long each region has been
                // silent.
                if isDue { transaction.forceCommit() }
                let now = clock.now
                return try transaction.decide(now: now) { (machine, _) in .events(machine.tick(now: now)) }.events
            }
        }
        return events + (try await LocalQueues(self).advanceChangeOfPrimary())
    }

    /// Updates the gauges of the queues, and drops entries that are too old.
    private func pollQueues() async throws(HoldfastError) -> [FailoverEvent] {
        let now = now
        var isDropping = false
        let queues = try await statistics()
        gauges.report(queues, try await totalLimits(), now: now)
        for queue in queues {
            guard queue.limits.overflow == .dropOldest, let most = queue.limits.ageMaxMilliseconds else { continue }
            isDropping = isDropping || queue.entries > 0 && queue.oldestMilliseconds(at: now) > Int64(clamping: most)
        }
        guard isDropping else { return [] }
        return try await store.transact { [clock] (transaction) throws(HoldfastError) in
            try transaction.expire(now: clock.now)
        }
    }

    /// Previews a failover: which region would be promoted now, and which writes each region is missing.
    ///
    /// - Throws: ``HoldfastError``, with `closed`, `damaged` or `ioFailed`.
    public func plan() async throws(HoldfastError) -> FailoverPlan {
        try await LocalQueues(self).failoverPlan()
    }

    /// Sets `detectorPauseAfterMilliseconds` to `suspectAfterMilliseconds` if it is unset or too small.
    ///
    /// The failure detector treats a longer gap between two ticks as a suspension of this process, and not as silence
    /// of the regions.
    func pauseDetectorByDefault() async throws(HoldfastError) {
        // `detectorPauseAfterMilliseconds` must exceed the time between two ticks. Otherwise each tick counts as a
        // suspension, and no region is ever suspected. Raising `suspectAfterMilliseconds` can cause that.
        let interval = configuration.suspectAfterMilliseconds / 4
        guard configuration.detectorPauseAfterMilliseconds.map({ $0 <= interval }) ?? true else { return }
        let clock = clock
        _ = try await store.transact { (transaction) throws(HoldfastError) in
            let now = clock.now
            return try transaction.decide(now: now) { (machine, pending) throws(FailoverError) in
                var wanted = machine.configuration
                wanted.detectorPauseAfterMilliseconds = wanted.suspectAfterMilliseconds
                return .events(try machine.configure(wanted, pending: pending, now: now))
            }
        }
    }
}

// These calls are documented on the protocol, which the replicated controller implements as well.
// swift-format-ignore: AllPublicDeclarationsHaveDocumentation
extension RegionFailoverController: DeploymentController {
    @discardableResult
    public func demoteAndPromote(
        _ failed: RegionID,
        to successor: RegionID? = nil,
        force: Bool = false,
        ifEpoch: UInt64? = nil,
        progress: @escaping (LeadProgress) -> Void = { _ in }
    ) async throws(HoldfastError) -> Promotion {
        try await LeadChange(LocalQueues(self), progress: progress).run(
            .failover(of: failed, to: successor, force: force, ifEpoch: ifEpoch)
        )
    }

    @discardableResult
    public func demoteAndPromote(_ failed: RegionID, primaryIsOff closing: UInt64) async throws(HoldfastError)
        -> Promotion
    {
        try await LeadChange(LocalQueues(self)).finishAtOnce(closing, of: failed)
    }

    @discardableResult
    public func switchover(
        to region: RegionID,
        ifEpoch: UInt64? = nil,
        withinMilliseconds: Int64 = 5000,
        progress: @escaping (LeadProgress) -> Void = { _ in }
    ) async throws(HoldfastError) -> Promotion {
        try await LeadChange(LocalQueues(self), progress: progress).run(
            .switchover(region, ifEpoch: ifEpoch),
            within: withinMilliseconds
        )
    }

    public func lease(_ request: LeaseRequest) async throws(HoldfastError) -> Lease {
        try await LocalQueues(self).lease(request)
    }

    public var leads: AsyncStream<Lead> { LocalQueues(self).leads }

    @discardableResult
    public func readmit(
        _ region: RegionID,
        maximumPending: UInt64 = 0,
        force: Bool = false,
        ifEpoch: UInt64? = nil
    ) async throws(HoldfastError) -> [FailoverEvent] {
        try await commit(.readmit(region, maximumPending: maximumPending, force: force, ifEpoch: ifEpoch)).events
    }

    @discardableResult
    public func configure(
        _ new: FailoverConfiguration,
        limits: QueueLimits? = nil,
        force: Bool = false,
        ifEpoch: UInt64? = nil
    ) async throws(HoldfastError) -> [FailoverEvent] {
        try await commit(.configure(new, limits: limits, force: force, ifEpoch: ifEpoch)).events
    }

    @discardableResult
    public func pause(
        _ region: RegionID,
        reason: String = "",
        until: Timestamp? = nil
    ) async throws(HoldfastError) -> [FailoverEvent] {
        try await commit(.pause(region, reason: reason, until: until)).events
    }

    @discardableResult
    public func resume(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent] {
        try await commit(.resume(region, until: nil)).events
    }

    @discardableResult
    public func markResync(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent] {
        try await commit(.markResync(region)).events
    }

    @discardableResult
    public func clearResync(_ region: RegionID, force: Bool) async throws(HoldfastError) -> [FailoverEvent] {
        try await commit(.clearResync(region, force: force)).events
    }

    @discardableResult
    public func acknowledge(
        _ region: RegionID,
        through position: UInt64,
        ifEpoch: UInt64? = nil
    ) async throws(HoldfastError) -> AcknowledgeReceipt {
        try store.checkClaim(region)
        return try await commit(.acknowledge(region, through: position, batch: nil, ifEpoch: ifEpoch)).acknowledged
    }
}

extension RegionFailoverController {
    /// Executes a command in a transaction of its own.
    ///
    /// `puts` lists the maximum sizes of the large values that the command writes, in bytes.
    func commit(_ command: FailoverCommand, adding puts: [Int] = [], by requester: Requester = .call)
        async throws(HoldfastError) -> FailoverOutcome
    {
        if command.needsFlush(by: requester) { await consumers.acknowledgements.flushAll() }
        let clock = clock
        let batch: SentBatch? = if case .acknowledge(_, _, let batch, _) = command { batch } else { nil }
        // A change of threads would take longer than the acknowledgement of an ordinary batch. Removing the batches
        // that were delivered before it takes less time than the replay has just spent on reading them.
        let isShort = (1...1024).contains(batch?.entries ?? 0)
        let outcome =
            if !puts.isEmpty, command.parksEntries {
                try await store.transact(parking: puts) { (transaction) throws(HoldfastError) in
                    try command.execute(in: &transaction, now: clock.now)
                }
            } else {
                try await store.transact(adding: puts, isShort: isShort, isOccasional: batch?.isRoutine == true) {
                    (transaction) throws(HoldfastError) in try command.execute(in: &transaction, now: clock.now)
                }
            }
        if primaryChanges.record(outcome, by: requester) { leases.promotions.wakeAll() }
        return outcome
    }
}

extension QueueSummary {
    init(_ queue: QueueStatistics, now: Timestamp) {
        self.init(
            entries: queue.entries,
            bytes: queue.rawBytes,
            oldestMilliseconds: queue.oldestMilliseconds(at: now),
            dead: queue.dead,
            needsResync: queue.needsResync,
            isPaused: queue.isPaused
        )
    }
}
