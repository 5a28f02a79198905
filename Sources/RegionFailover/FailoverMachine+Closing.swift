// The two-phase change of primary: stop granting leases, wait until they have expired, then promote. `Closing`
// describes the protocol and its invariant.
//
// The machine has no clock, so it cannot verify that the leases have expired. The process that submits the next step is
// responsible for timing the wait.

extension FailoverMachine {
    /// The duration of the lease to grant to a region now, in milliseconds; nil if the request must be refused.
    ///
    /// Only the primary gets a lease, only after ``recordKeeper(in:)``, and only while no change of primary is pending.
    /// Grant a lease only from a linearizable read, that is, from state that includes every command committed before
    /// the request arrived. A stale replica could otherwise grant one after a change of primary has begun.
    public func lease(for region: RegionID) -> Int64? {
        guard region == actingPrimary, leases.closing == nil, !leases.awaitsPrimary else { return nil }
        guard leases.needsClosing else { return nil }
        return configuration.leaseMilliseconds ?? LeaseRecord.defaultMilliseconds
    }

    /// Records that a region asks for a lease, so that a change of primary waits for its keeper.
    ///
    /// This has an effect only without a configured lease duration, and only for the primary's first request in an
    /// epoch or during a switchover.
    public mutating func recordKeeper(in region: RegionID) {
        guard hasUnrecordedKeeper(in: region) else { return }
        leases.closing?.waivesConfirmation = false
        leases.longestMilliseconds = max(leases.longestMilliseconds, LeaseRecord.defaultMilliseconds)
    }

    /// Whether ``recordKeeper(in:)`` would change the state.
    package func hasUnrecordedKeeper(in region: RegionID) -> Bool {
        guard region == actingPrimary, !leases.awaitsPrimary, !hasLegacyRules else { return false }
        return leases.closing?.waivesConfirmation ?? !leases.needsClosing
    }

    /// Records that the primary ships its writes from an outbox, so that a switchover never waives its confirmation.
    package mutating func recordOutbox(in region: RegionID) {
        guard hasUnrecordedOutbox(in: region) else { return }
        leases.hasOutbox = true
        leases.closing?.waivesConfirmation = false
    }

    /// Whether ``recordOutbox(in:)`` would change the state.
    package func hasUnrecordedOutbox(in region: RegionID) -> Bool {
        region == actingPrimary && mayWaiveConfirmation
    }

    /// Whether a switchover goes ahead without a confirmation if no keeper asks during it.
    ///
    /// A keeper that has run once and was then removed must not block every later switchover. But an outbox can hold
    /// confirmed writes while its keeper is merely stalled.
    private var mayWaiveConfirmation: Bool {
        leases.needsClosing && configuration.leaseMilliseconds == nil && !leases.hasOutbox && !hasLegacyRules
    }

    /// Records how many positions the queue of a region that has just been promoted had assigned.
    package mutating func recordBacklog(positions: UInt64) { leases.backlogPositions = positions }

    /// Begins a planned switchover, and stops granting leases.
    ///
    /// - Parameters:
    ///   - target: A live secondary in a tier; its queue need not be empty yet.
    ///   - withinMilliseconds: The time from the expiry of the leases to the switchover's deadline.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: The ``Closing/number`` of the pending change.
    /// - Throws: ``FailoverError`` with `staleEpoch`, `unknownRegion`, `needsResync` or `illegalTransition`. The last
    ///   means that the target is not eligible, the primary is not live, another change is pending, the target's replay
    ///   is paused, or the target has dead letters.
    public mutating func closeForHandover(
        to target: RegionID,
        withinMilliseconds: Int64,
        ifEpoch: UInt64? = nil,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> UInt64 {
        try checkEpoch(ifEpoch)
        try checkHandover(to: target, pending)
        if let closing = leases.closing { throw refusal(during: closing, "switchover") }
        let number = close(.handover(to: target), withinMilliseconds, now)
        if mayWaiveConfirmation { leases.closing?.waivesConfirmation = true }
        return number
    }

    /// Begins a failover, which replaces any pending change, and stops granting leases.
    ///
    /// - Parameters:
    ///   - failed: The acting primary.
    ///   - kind: A requested or an automatic failover. An automatic one requires a suspect primary, and can replace
    ///     only a switchover.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: The ``Closing/number`` of the pending change.
    /// - Throws: ``FailoverError`` with the codes of ``demoteAndPromote(_:to:force:ifEpoch:pending:now:)``, or with
    ///   `noSecondaryAvailable`.
    public mutating func closeForFailover(
        of failed: RegionID,
        _ kind: Closing.Kind,
        ifEpoch: UInt64? = nil,
        pending: [RegionID: QueueSummary] = [:],
        now: Timestamp
    ) throws(FailoverError) -> UInt64 {
        let old = regions[try findPrimary(failed, ifEpoch)]
        switch kind {
        case .failover: break
        case .automaticFailover where old.state == .suspect:
            if let closing = leases.closing, !closing.isHandover { throw refusal(during: closing, "demoteAndPromote") }
        default:
            throw .illegalTransition(
                old,
                attempted: "demoteAndPromote",
                "Automatic failover replaces only a suspect primary. Request the failover explicitly."
            )
        }
        _ = try successor(for: kind, hasLegacyRules ? [:] : pending)
        return close(kind, 0, now)
    }

    /// Advances a switchover to its next stage; repeating a stage that it has already reached has no effect.
    ///
    /// - Parameters:
    ///   - number: The number of the pending change.
    ///   - stage: `asking` once the leases have expired, then `confirmed` once the old primary has confirmed that all
    ///     its writes are in the queues.
    /// - Throws: ``FailoverError`` with `illegalTransition` if `number` is not the pending switchover, or if a stage
    ///   would be skipped.
    public mutating func advanceClosing(_ number: UInt64, to stage: Closing.Stage) throws(FailoverError) {
        let closing = try closing(number)
        guard closing.isHandover, stage.rawValue <= closing.stage.rawValue + 1 else {
            throw refusal(during: closing, "The confirmation")
        }
        if stage.rawValue > closing.stage.rawValue { leases.closing?.stage = stage }
    }

    /// Completes a pending change by promoting the successor.
    ///
    /// Call this only when ``LeaseRecord/waitMilliseconds`` have passed since the change was committed, or when the old
    /// primary is known to be off. The machine cannot check either condition.
    ///
    /// - Parameters:
    ///   - number: The number of the pending change.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: The promotion; nil if no region can take over any more, in which case the failover is aborted.
    /// - Throws: ``FailoverError`` with `illegalTransition` if `number` is not the pending change, or if the old
    ///   primary has not confirmed a switchover. A switchover also repeats the checks of the target with which it
    ///   began, and throws `replayPending` if the target's queue is not empty.
    public mutating func finishClosing(
        _ number: UInt64,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> Promotion? {
        let closing = try closing(number)
        if case .handover(let target) = closing.kind {
            guard closing.stage == .confirmed || !leases.needsConfirmation else {
                throw refusal(during: closing, "The promotion")
            }
            try checkHandover(to: target, pending)
            return try handOver(to: target, pending, now)
        }
        guard let new = try? successor(for: closing.kind, pending) else {
            leases.closing = nil
            return nil
        }
        return try replace(actingPrimaryIndex, by: new, pending, now)
    }

    /// Completes an automatic failover like ``finishClosing(_:pending:now:)``, but with the caller's choice.
    package mutating func finishAutomaticFailover(
        _ number: UInt64,
        with successor: RegionID,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> Promotion {
        let closing = try closing(number)
        guard closing.kind == .automaticFailover else { throw refusal(during: closing, "The promotion") }
        return try replace(actingPrimaryIndex, by: try findSuccessor(successor, force: false, pending), pending, now)
    }

    /// Aborts a pending change: the primary and the epoch stay the same, and leases are granted again.
    ///
    /// - Parameter number: The number of the pending change.
    /// - Throws: ``FailoverError`` with `illegalTransition` if `number` is not the pending change.
    public mutating func withdrawClosing(_ number: UInt64) throws(FailoverError) {
        _ = try closing(number)
        leases.closing = nil
    }

    /// Throws if `target` cannot be the target of a lossless switchover, even after its queue has been replayed.
    package func checkHandover(to target: RegionID, _ pending: [RegionID: QueueSummary]) throws(FailoverError) {
        let (new, queue) = (regions[try find(target)], pending[target] ?? .empty)
        try checkSwitchover(from: regions[actingPrimaryIndex], to: new)
        guard !queue.isPaused else {
            throw .illegalTransition(new, attempted: "switchover", "Its replay is paused: resume it first.")
        }
        if let error = incompleteness(of: target, pending) { throw error }
        // The remaining checks are those of the legacy rules.
        guard queue.dead == 0 || !leases.needsClosing else {
            throw .illegalTransition(
                new,
                attempted: "switchover",
                "It has dead letters: retry or drop them first."
            )
        }
        guard !queue.needsResync else { throw .needsResync(target, ", and switch over.") }
    }

    /// Throws if a lease may be outstanding, for commands that promote a region without waiting for leases to expire.
    func checkNoLeases(_ attempted: String) throws(FailoverError) {
        guard leases.needsClosing else { return }
        var error = FailoverError.illegalTransition(
            regions[actingPrimaryIndex],
            attempted: attempted,
            "It may hold a lease, which must end before the primary changes. Use a version that supports leases."
        )
        error.field = FailoverConfiguration.leaseField
        throw error
    }

    /// Refuses a configuration that changes the lease duration or the successor's eligibility during a pending change.
    func checkClosing(allows new: FailoverConfiguration) throws(FailoverError) {
        guard let closing = leases.closing else { return }
        let keepsSuccessor = closing.successor.map { region in
            new.regions.contains(region) && new.mayBePromoted(region) == configuration.mayBePromoted(region)
        }
        guard new.leaseMilliseconds == configuration.leaseMilliseconds, keepsSuccessor ?? true else {
            throw refusal(during: closing, "configure")
        }
    }

    private mutating func close(_ kind: Closing.Kind, _ within: Int64, _ now: Timestamp) -> UInt64 {
        advance(to: now)
        leases.closings &+= 1
        let deadline = time.advanced(by: leases.waitMilliseconds).advanced(by: max(0, within))
        leases.closing = Closing(number: leases.closings, kind: kind, stage: .waiting, deadline: deadline)
        assertInvariants()
        return leases.closings
    }

    /// The index of the region that a failover would promote now.
    private func successor(for kind: Closing.Kind, _ pending: [RegionID: QueueSummary]) throws(FailoverError) -> Int {
        if case .failover(let region?, let force) = kind { return try findSuccessor(region, force: force, pending) }
        guard let best = candidates(pending, comparesAge: true).first else {
            throw noSuccessor(pending)
        }
        return best
    }

    private func closing(_ number: UInt64) throws(FailoverError) -> Closing {
        guard let closing = leases.closing, closing.number == number else {
            let present = leases.closing.map { "closing \($0.number) is" } ?? "none is"
            throw FailoverError(
                code: .illegalTransition,
                message: "Closing \(number) is not under way: \(present). '\(actingPrimary)' is the primary in epoch "
                    + "\(epoch).",
                attempted: "closing"
            )
        }
        return closing
    }

    private func refusal(during closing: Closing, _ attempted: String) -> FailoverError {
        let change = closing.isHandover ? "A switchover" : "A failover"
        return FailoverError(
            code: .illegalTransition,
            message: "\(attempted) is not possible now. \(change) from '\(actingPrimary)' is in progress (closing "
                + "\(closing.number)). Wait for it to finish.",
            region: actingPrimary,
            attempted: attempted
        )
    }
}
