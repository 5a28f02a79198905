package import RegionFailover
package import ReplayFormat
package import ReplayStore
internal import Synchronization

/// Drives one failover or switchover from the request to the promotion.
///
/// Without leases and a backlog, a single command is enough. Otherwise this runs the two-phase protocol that `Closing`
/// describes: commit the pending change, wait until the leases have expired, then commit the promotion. Each step is a
/// separate command that names the change by its number, so another process can complete, abort or replace the change
/// at any point. The loops therefore read the machine again on every iteration.
package struct LeadChange {
    /// The default time from the expiry of the leases to a switchover's deadline, in milliseconds.
    package static let withinMilliseconds: Int64 = 5000
    /// The target's replication lag must be below this many milliseconds before a switchover stops the writers.
    private static let behindMilliseconds: Int64 = 1000

    private let target: any ControlTarget
    private let cause: LeadCause?
    private let report: (LeadProgress) -> Void
    /// The latest progress, and when `report` is called again if the stage stays the same.
    private var reported: (progress: LeadProgress, next: Deadline)?

    /// Prepares a failover or switchover on the controller `target`; nothing happens until it is run.
    ///
    /// `cause` is the origin of the change, for the log and the history; it is nil for a library call. `progress` is
    /// called whenever the stage changes, and once a second.
    package init(
        _ target: any ControlTarget,
        cause: LeadCause? = nil,
        progress: @escaping (LeadProgress) -> Void = { _ in }
    ) {
        (self.target, self.cause, report) = (target, cause, progress)
    }

    /// The clock for polling and for giving up; the wait for the leases uses only the controller's own.
    private var time: any TimeSource { target.source.polling }

    private var requester: Requester { cause.map(Requester.client) ?? .call }

    /// Runs a `switchover`, `demoteAndPromote` or `replacePrimary` command to completion.
    package consuming func run(_ command: FailoverCommand, within: Int64 = withinMilliseconds)
        async throws(HoldfastError) -> Promotion
    {
        try target.checkIsController()
        do throws(HoldfastError) {
            if target.machine?.leases.needsClosing != true, try await !mustWaitForBacklog(command) {
                return try await execute(command: command).promotion
            }
        } catch {
            // The single command has failed. Fall back to the two-phase protocol if leases were turned on meanwhile, or
            // if the target still has queued writes that a running replay can deliver.
            let isSent = error.code == .replayPending && error.region.map(isDelivered) == true
            guard isSent || error.field == FailoverConfiguration.leaseField else { throw error }
        }
        switch command {
        case .switchover(let region, let epoch):
            return try await handOver(to: region, epoch, within: min(within, 3_600_000))
        case .demoteAndPromote(let region, let epoch):
            return try await failOver(region, .failover(to: nil, force: false), epoch)
        case .replacePrimary(let region, let successor, let force, let epoch):
            return try await failOver(region, .failover(to: successor, force: force), epoch)
        default: preconditionFailure("\(command) does not change the primary")
        }
    }

    /// Whether a replay runs for the region, and its last send has not failed.
    private func isDelivered(_ region: RegionID) -> Bool {
        target.hasReplay(region) && target.consumers.status(of: region)?.failures ?? 0 == 0
    }

    // MARK: Failover

    /// Whether the command is a failover whose successor is still receiving its queue.
    private func mustWaitForBacklog(_ command: FailoverCommand) async throws(HoldfastError) -> Bool {
        var successor: RegionID?
        switch command {
        case .replacePrimary(_, let region, _, _): successor = region
        case .demoteAndPromote: break
        default: return false
        }
        // A replica that lags would miss the last writes of the old primary.
        if target.isReplica { _ = try await target.linearizableMachine() }
        return try await target.queuesAndBacklog(of: successor).delivered != nil
    }

    private mutating func failOver(_ failed: RegionID, _ kind: Closing.Kind, _ ifEpoch: UInt64?)
        async throws(HoldfastError) -> Promotion
    {
        let number = try await execute(.failover(of: failed, kind, ifEpoch: ifEpoch)).processed.count
        let start = target.source.elapsedMilliseconds
        while true {
            let machine = try target.localMachine()
            guard let closing = machine.leases.closing, machine.actingPrimary == failed, !closing.isHandover else {
                guard machine.actingPrimary != failed else { throw Self.supersededError(number, machine) }
                // Of several callers that expect the same epoch, only the last one succeeds.
                if machine.leases.closings - (machine.leases.closing == nil ? 0 : 1) != number {
                    try mappingFailoverErrors { () throws(FailoverError) in try machine.checkEpoch(ifEpoch) }
                    throw Self.supersededError(number, machine)
                }
                // An operator has asserted that the old primary is off, or another process has finished waiting first.
                let done = Promotion(failed: failed, promoted: machine.actingPrimary, epoch: machine.epoch, events: [])
                return withLeaseGap(done, since: start)
            }
            // A later failover may have replaced this one. Its outcome decides the result, so wait for it.
            switch try await target.failoverWait(machine, for: closing.successor) {
            case .leases: reportProgress(progress(.leases, machine, since: start))
            case .backlog(let queue):
                var progress = progress(.target, machine, since: start)
                progress.target = queue.region
                progress.behind = QueueSummary(queue, now: target.now)
                reportProgress(progress)
            case .over where closing.number != number: _ = try await target.advanceChangeOfPrimary()
            case .over:
                do throws(HoldfastError) {
                    return withLeaseGap(try await finish(number, of: failed), since: start)
                } catch {
                    // The next iteration handles a failover that another caller has ended meanwhile.
                    let hasEnded = try target.localMachine().leases.closing?.number != number
                    guard error.code == .illegalTransition, hasEnded else { throw error }
                }
                continue
            }
            guard await sleepUntilNextPoll() else {
                throw HoldfastError(
                    code: .outcomeUnknown,
                    message:
                        "The task was cancelled after the failover of '\(failed)' had begun. The controller will "
                        + "complete the failover."
                )
            }
        }
    }

    /// Completes the pending failover `number` without waiting for the leases to expire.
    package func finishAtOnce(_ number: UInt64, of failed: RegionID, ifEpoch: UInt64? = nil) async throws(HoldfastError)
        -> Promotion
    {
        try target.checkIsController()
        let machine = try await target.linearizableMachine()
        // The epoch cannot change while the failover stays pending, so it need not be checked again in the command.
        try mappingFailoverErrors { () throws(FailoverError) in try machine.checkEpoch(ifEpoch) }
        guard machine.actingPrimary == failed, let closing = machine.leases.closing, closing.number == number,
            !closing.isHandover
        else {
            throw HoldfastError(
                code: .illegalTransition,
                message: "There is no pending failover of '\(failed)' with closing number \(number). Nothing was "
                    + "changed. Start the failover, make sure that the region is off, and then pass the number that "
                    + "the failover reports.",
                region: failed
            )
        }
        return try await finish(number, of: failed)
    }

    private func finish(_ number: UInt64, of failed: RegionID) async throws(HoldfastError) -> Promotion {
        guard case .promotion(let promotion) = try await execute(.finish(number)) else {
            throw HoldfastError(
                code: .noSecondaryAvailable,
                message:
                    "No region can take over any more, so the failover was aborted, and '\(failed)' stays the acting "
                    + "primary.",
                region: failed
            )
        }
        return promotion
    }

    // MARK: Switchover

    private mutating func handOver(to region: RegionID, _ ifEpoch: UInt64?, within: Int64) async throws(HoldfastError)
        -> Promotion
    {
        try await waitForCatchUp(region, ifEpoch, within: within)
        let leases = target.leases
        leases.handovers.add(1, ordering: .sequentiallyConsistent)
        defer { leases.handovers.subtract(1, ordering: .sequentiallyConsistent) }
        let number = try await execute(.handover(to: region, withinMilliseconds: within, ifEpoch: ifEpoch)).processed
            .count
        do throws(HoldfastError) {
            return try await finishHandover(number, to: region, within: within)
        } catch {
            // Abort the switchover in a new task, because this task may be cancelled. If the abort fails too, the
            // controller aborts the switchover at its deadline.
            await Task { [target] in _ = try? await target.commit(.closing(.withdraw(number)), by: .call) }
                .value
            throw error
        }
    }

    /// Waits, while writes continue, until the target's replication lag is below one second.
    ///
    /// This keeps the later write outage short. It throws if neither the lag nor the queue shrinks for `within`
    /// milliseconds.
    private mutating func waitForCatchUp(_ region: RegionID, _ ifEpoch: UInt64?, within: Int64)
        async throws(HoldfastError)
    {
        var best = (age: Int64.max, entries: UInt64.max)
        var deadline = Deadline(after: within, on: time)
        var machine = try await target.linearizableMachine()
        while true {
            try mappingFailoverErrors { () throws(FailoverError) in try machine.checkEpoch(ifEpoch) }
            var progress = LeadProgress(stage: .catchingUp, primary: machine.actingPrimary)
            try await poll(at: region, machine, &progress)
            let queue = progress.behind
            if queue.oldestMilliseconds < Self.behindMilliseconds { return }
            reportProgress(progress)
            if queue.oldestMilliseconds < best.age || queue.entries < best.entries {
                best = (min(best.age, queue.oldestMilliseconds), min(best.entries, queue.entries))
                deadline = Deadline(after: within, on: time)
            }
            guard deadline.millisecondsLeft >= 0 else { throw timeoutError(region, within) }
            guard await sleepUntilNextPoll() else { throw Self.cancelled }
            machine = try target.localMachine()
        }
    }

    private mutating func finishHandover(_ number: UInt64, to region: RegionID, within: Int64)
        async throws(HoldfastError) -> Promotion
    {
        let start = target.source.elapsedMilliseconds
        // The time at which to give up, set once the leases have expired.
        var deadline: Deadline?
        while true {
            let machine = try target.localMachine()
            guard let closing = machine.leases.closing, closing.number == number else {
                throw reported?.progress.closing.map { target.now > $0.deadline } == true
                    ? timeoutError(region, within) : Self.supersededError(number, machine)
            }
            let isWaiting = target.leases.remainingWait(machine) >= 0
            let isAsking = machine.leases.needsConfirmation && closing.stage != .confirmed
            if !isWaiting, isAsking, closing.stage == .waiting { _ = try await execute(.advance(number, to: .asking)) }
            var progress = progress(isWaiting ? .leases : isAsking ? .oldPrimary : .target, machine, since: start)
            try await poll(at: region, machine, &progress)
            if progress.stage == .target, progress.behind.entries == 0 {
                do throws(HoldfastError) {
                    return withLeaseGap(try await execute(.finish(number)).promotion, since: start)
                } catch {
                    // Another write was queued after the poll, so keep waiting.
                    guard error.code == .replayPending else { throw error }
                }
            }
            reportProgress(progress)
            if !isWaiting { deadline = deadline ?? Deadline(after: within, on: time) }
            guard deadline?.millisecondsLeft ?? 0 >= 0 else { throw timeoutError(region, within) }
            guard await sleepUntilNextPoll() else { throw Self.cancelled }
        }
    }

    /// Records the target's backlog in `progress`; throws if the target can no longer take over.
    private func poll(at region: RegionID, _ machine: FailoverMachine, _ progress: inout LeadProgress)
        async throws(HoldfastError)
    {
        let queue = QueueSummary(try await target.store.statistics(of: region), now: target.now)
        (progress.target, progress.behind) = (region, queue)
        try mappingFailoverErrors { () throws(FailoverError) in try machine.checkHandover(to: region, [region: queue]) }
    }

    // MARK: Steps and messages

    private func execute(_ step: FailoverCommand.PendingChangeStep) async throws(HoldfastError) -> FailoverOutcome {
        try await execute(command: .closing(step))
    }

    private func execute(command: FailoverCommand) async throws(HoldfastError) -> FailoverOutcome {
        try await target.commit(command.caused(by: cause), by: requester)
    }

    /// Records in a promotion for how many milliseconds no leases were granted, counted from `start`.
    private func withLeaseGap(_ promotion: Promotion, since start: Int64) -> Promotion {
        var promotion = promotion
        promotion.closedMilliseconds = target.source.elapsedMilliseconds - start
        return promotion
    }

    private func progress(_ stage: LeadProgress.Stage, _ machine: FailoverMachine, since start: Int64) -> LeadProgress {
        LeadProgress(
            stage: stage,
            primary: machine.actingPrimary,
            closing: machine.leases.closing,
            closedMilliseconds: target.source.elapsedMilliseconds - start,
            leaseMilliseconds: max(0, target.leases.remainingWait(machine))
        )
    }

    private mutating func reportProgress(_ progress: LeadProgress) {
        if let reported, reported.progress.stage == progress.stage, !reported.next.isReached {
            self.reported = (progress, reported.next)
        } else {
            reported = (progress, Deadline(after: 1000, on: time))
            report(progress)
        }
    }

    /// Sleeps for one polling interval; returns false if the task is cancelled.
    private func sleepUntilNextPoll() async -> Bool { (try? await time.sleep(milliseconds: 5)) != nil }

    private func timeoutError(_ region: RegionID, _ within: Int64) -> HoldfastError {
        guard let progress = reported?.progress else { preconditionFailure("a wait ended without reporting progress") }
        let (isOfPrimary, advice) =
            switch progress.stage {
            case .leases: (true, "This process was stalled until after the deadline. Try again, or allow more time.")
            case .oldPrimary:
                (
                    true,
                    "Check that its LeadKeeper is running, and that its outbox, if it has one, has no entries, dead "
                        + "letters or mark. Or use a failover."
                )
            case .catchingUp, .target: (false, "Check the target's replay, or allow more time.")
            }
        var error = HoldfastError(
            code: isOfPrimary ? .illegalTransition : .replayPending,
            message:
                "The switchover timed out after \(within) ms: \(progress). '\(progress.primary)' remains the primary. "
                + "\(advice)",
            region: isOfPrimary ? progress.primary : region
        )
        error.count = isOfPrimary ? nil : progress.behind.entries
        return error
    }

    private static func supersededError(_ number: UInt64, _ machine: FailoverMachine) -> HoldfastError {
        let other = machine.leases.closing.map { ", and closing \($0.number) is under way" } ?? ""
        return HoldfastError(
            code: .illegalTransition,
            message:
                "The change of primary (closing \(number)) was aborted or superseded. '\(machine.actingPrimary)' is "
                + "the primary in epoch \(machine.epoch)\(other)."
        )
    }

    private static let cancelled = HoldfastError(
        code: .cancelled,
        message: "The task was cancelled, and the primary has not changed."
    )
}
