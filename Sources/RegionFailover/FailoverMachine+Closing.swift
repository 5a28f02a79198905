// Changes of the acting primary in steps: close, wait for the leases, promote.
//
// The machine has no clock, so it cannot know that the wait is over. The process that gives the next step measures it.

extension FailoverMachine {
    /// The length of the lease that a region gets now, in milliseconds; nil if it gets none.
    ///
    /// Only the newest state may answer, as it is after the region's request has arrived.
    public func lease(for region: RegionID) -> Int64? {
        guard region == actingPrimary, leases.closing == nil else { return nil }
        return configuration.leaseMilliseconds ?? LeaseRecord.offMilliseconds
    }

    /// Begins a planned move of the lead, and returns the number of its closing.
    ///
    /// - Parameters:
    ///   - target: A live secondary in a tier; its queue need not be empty yet.
    ///   - withinMilliseconds: The time from the end of the leases to the deadline.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: The number of the closing.
    /// - Throws: ``FailoverError``, with `staleEpoch`, `unknownRegion`, `needsResync`, or `illegalTransition`: also
    ///   during another closing, for a paused replay, and with leases for dead letters.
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
        return close(.handover(to: target), withinMilliseconds, now)
    }

    /// Begins a failover, and returns the number of its closing, which replaces any other one.
    ///
    /// - Parameters:
    ///   - failed: The acting primary.
    ///   - kind: A failover of either kind. An automatic one needs a suspect primary, and replaces only a handover.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - now: The time of the change.
    /// - Returns: The number of the closing.
    /// - Throws: ``FailoverError``, as ``demoteAndPromote(_:to:force:ifEpoch:pending:now:)``, or `noSecondaryAvailable`.
    public mutating func closeForFailover(
        of failed: RegionID,
        _ kind: Closing.Kind,
        ifEpoch: UInt64? = nil,
        now: Timestamp
    ) throws(FailoverError) -> UInt64 {
        let old = regions[try findPrimary(failed, ifEpoch)]
        switch kind {
        case .failover: break
        case .automaticFailover where old.state == .suspect:
            if let closing = leases.closing, !closing.isHandover { throw refusal(during: closing, "demoteAndPromote") }
        default:
            throw .illegalTransition(old, attempted: "demoteAndPromote", "Ask for a failover of a region that answers.")
        }
        _ = try successor(for: kind, [:])
        return close(kind, 0, now)
    }

    /// Moves a handover on to its next stage; a stage that it has reached changes nothing.
    ///
    /// - Parameters:
    ///   - number: The number of the closing.
    ///   - stage: `asking` once the leases have ended, and `confirmed` for the old primary's answer after that.
    /// - Throws: ``FailoverError`` with `illegalTransition` for another closing, or for an answer before the question.
    public mutating func advanceClosing(_ number: UInt64, to stage: Closing.Stage) throws(FailoverError) {
        let closing = try closing(number)
        guard closing.isHandover, stage.rawValue <= closing.stage.rawValue + 1 else {
            throw refusal(during: closing, "The confirmation")
        }
        if stage.rawValue > closing.stage.rawValue { leases.closing?.stage = stage }
    }

    /// Promotes the next primary; call it only after ``LeaseRecord/waitMilliseconds``, or if the old primary is off.
    ///
    /// - Parameters:
    ///   - number: The number of the closing.
    ///   - pending: The summary of each region's queue.
    ///   - now: The time of the change.
    /// - Returns: The promotion; nil if no region can take over, so that the failover is withdrawn.
    /// - Throws: ``FailoverError`` with `illegalTransition` for another closing, or if the old primary has not confirmed a
    ///   handover. A handover has the errors of its beginning too, and `replayPending`.
    public mutating func finishClosing(
        _ number: UInt64,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> Promotion? {
        let closing = try closing(number)
        if case .handover(let target) = closing.kind {
            guard closing.stage == .confirmed || !leases.needsClosing else {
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

    /// Ends a closing without a promotion: the acting primary goes on in the same epoch.
    ///
    /// - Parameter number: The number of the closing.
    /// - Throws: ``FailoverError`` with `illegalTransition` for another closing.
    public mutating func withdrawClosing(_ number: UInt64) throws(FailoverError) {
        _ = try closing(number)
        leases.closing = nil
    }

    /// Throws if a region cannot take over without a loss, however long its replay goes on.
    package func checkHandover(to target: RegionID, _ pending: [RegionID: QueueSummary]) throws(FailoverError) {
        let (new, queue) = (regions[try find(target)], pending[target] ?? .empty)
        try checkSwitchover(from: regions[actingPrimaryIndex], to: new)
        guard !queue.isPaused else {
            throw .illegalTransition(new, attempted: "switchover", "Its replay is paused: resume it first.")
        }
        guard queue.dead == 0 || !leases.needsClosing else {
            throw .illegalTransition(
                new,
                attempted: "switchover",
                "It lacks its dead letters: retry or drop them first."
            )
        }
        guard !queue.needsResync else { throw .needsResync(target, ", and switch over.") }
    }

    /// Refuses a promotion without a closing, while a lease can be valid.
    func checkNoLeases(_ attempted: String) throws(FailoverError) {
        guard leases.needsClosing else { return }
        var error = FailoverError.illegalTransition(
            regions[actingPrimaryIndex],
            attempted: attempted,
            "It can have a lease, so the change needs a closing first. Use a version that knows leases."
        )
        error.field = FailoverConfiguration.leaseField
        throw error
    }

    /// Refuses a configuration that changes the lease or the successor during a closing.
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
            throw .noSecondaryAvailable(failed: actingPrimary)
        }
        return best
    }

    private func closing(_ number: UInt64) throws(FailoverError) -> Closing {
        guard let closing = leases.closing, closing.number == number else {
            let present = leases.closing.map { "closing \($0.number) is" } ?? "none is"
            throw FailoverError(
                code: .illegalTransition,
                message: "Closing \(number) is not under way: \(present). '\(actingPrimary)' leads in epoch \(epoch).",
                attempted: "closing"
            )
        }
        return closing
    }

    private func refusal(during closing: Closing, _ attempted: String) -> FailoverError {
        let change = closing.isHandover ? "A handover" : "A failover"
        return FailoverError(
            code: .illegalTransition,
            message: "\(attempted) is not possible now. \(change) from '\(actingPrimary)' is under way, as closing "
                + "\(closing.number). Wait for its end.",
            region: actingPrimary,
            attempted: attempted
        )
    }
}
