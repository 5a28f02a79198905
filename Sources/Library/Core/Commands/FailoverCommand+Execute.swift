package import RegionFailover
internal import ReplayFormat
package import ReplayStore

// Commands must be deterministic, so that they have the same effect on every replica. Nothing here reads a clock or
// draws a random number: the effect depends only on the command and on the state that earlier commands left.

extension FailoverCommand {
    /// Executes the command in a transaction.
    ///
    /// An error that is thrown before the command has changed anything rejects only this command. A later error aborts
    /// the whole transaction.
    ///
    /// `version`: The command version that defines the command's effect; a local store always uses the newest.
    package func execute(
        in transaction: inout StoreTransaction,
        now: Timestamp,
        version: UInt32 = versionMax
    ) throws(HoldfastError) -> FailoverOutcome {
        transaction.hasParkingRules = version >= Self.parkingVersion
        transaction.hasDeliveryRules = version >= Self.deliveryVersion
        transaction.keepsReceipts = version >= Self.keptReceiptsVersion
        if case .configure(let new, let limits, let force, let ifEpoch) = self {
            return try Self.configure(
                new,
                limits: limits,
                force: force,
                ifEpoch: ifEpoch,
                now: now,
                version: version,
                in: &transaction
            )
        }
        guard transaction.failover != nil else {
            throw HoldfastError(
                code: .notConfigured,
                message: "The log has no deployment yet. Configure it first: 'configure' names its regions."
            )
        }
        switch self {
        case .append(let regions, let frames, let ifEpoch):
            let rule: DuplicateRule = version >= Self.comparingVersion ? .comparedIfHeld : .identity
            let call = try transaction.appendCall(frames, to: regions, ifEpoch: ifEpoch, now: now, rule: rule)
            return .appended(try transaction.append(call))
        case .appendFromOutbox(let regions, let frames, let stated):
            let call = try transaction.appendCall(frames, to: regions, ifEpoch: nil, now: now)
            if stated?.commutes == false, transaction.awaitsPrimary { throw .outboxMustWait(code: .illegalTransition) }
            let primary = transaction.currentLead.region
            let sender = stated ?? OutboxSender(call.firstOrigin ?? primary, commutes: true, isTable: true)
            return .appended(try transaction.append(call, from: sender, primary: primary, canOrder: \.hasVersion))
        case .appendRequeued(let regions, let frames, let requeue):
            let rule: DuplicateRule = requeue.receipt == nil ? .comparedIfHeld : .held
            let call = try transaction.appendCall(frames, to: regions, ifEpoch: nil, now: now, rule: rule)
            return .appended(try transaction.append(call, as: requeue))
        case .markResync(let region):
            guard try transaction.wal() == nil else { throw .removesFromWAL }
            return .events(try transaction.markResyncAtEnd(region, now: now))
        case .recordMissingWrite(let region, let resyncs):
            return .events(try transaction.recordMissingWrite(in: region, resyncs: resyncs, now: now))
        case .recordFailure(let region, let failure): try transaction.record(failure, of: region)
        case .recordOvertaking(let region, let position, let head):
            try transaction.checkQueue(head.queue, of: region)
            try transaction.recordOvertaking(through: position, of: region, ifHead: head.position)
        case .identifyOutbox(let region, let outbox):
            if let events = try transaction.record(outbox, of: region, now: now) { return .events(events) }
        case .recordEpochSeen(let epoch): return .events(try transaction.recordEpochSeen(epoch, now: now))
        case .clearResync(let region, _) where !transaction.regions.contains(region):
            // An unknown region has no mark, but it can have a record of writes that were not queued.
            if try transaction.forgetUnqueued(of: region) { return .events([]) }
            return try executeOnMachine(&transaction, now, version)
        case .wal(let command): return try command.execute(in: &transaction, now: now, version: version)
        case .withContext(let command, let context):
            try transaction.check(context)
            let outcome = try command.execute(in: &transaction, now: now, version: version)
            if let cause = context.cause { transaction.attribute(outcome.events, to: cause) }
            return outcome
        case .acknowledge(let region, let through, let batch, let ifEpoch):
            try transaction.checkEpoch(ifEpoch)
            return .acknowledged(try transaction.acknowledge(region, through: through, of: batch, now: now))
        case .drain(let region, let max):
            return .drained(try transaction.drain(region, max: Int(max), bytesMax: Self.drainBytesMax, now: now))
        case .take(let region, let place):
            try transaction.checkQueue(place.queue, of: region)
            return .acknowledged(try transaction.drain(region, through: place.position, now: now))
        case .dropExcess(let region): return .count(try transaction.dropExcess(of: region, now: now), isLast: true)
        case .setLimits(let region, let limits): try transaction.setLimits([region: limits])
        case .setTotalLimits(let limits): try transaction.setTotalLimits(limits)
        case .setReplaySettings(let region, let settings): try transaction.setReplaySettings(settings, of: region)
        case .setAttempts(let region, let place, let attempts):
            try transaction.setAttempts(attempts, at: place.position, of: region, queue: place.queue)
            guard version >= Self.stuckVersion, try transaction.wal() != nil else { break }
            let events = try transaction.replaceIfUnfitPrimary(region, now: now, version: version)
            if !events.isEmpty { return .events(events) }
        case .park(let region, let entries):
            guard try !transaction.isRejectedBacklog(entries, of: region) else { return .count(0, isLast: true) }
            return .count(try transaction.park(entries, of: region, now: now), isLast: true)
        case .remove(let step):
            let count = try transaction.remove(step, marksSource: version >= Self.movedAwayMarkVersion, now: now)
            return .count(count, isLast: true)
        case .retryDead(let region, let selection, let end):
            let processed = try transaction.retryDead(region, selection, below: end, now: now)
            return .count(processed.count, isLast: processed.isLast)
        case .retryChecked(let selection, let check):
            let processed = try transaction.retryDead(check.region, selection, below: .max, checked: check, now: now)
            return .appended(processed.receipt.map { [$0] } ?? [])
        case .dropDead(let region, let selection, let end):
            let processed = try transaction.dropDead(region, selection, below: end, now: now)
            return .count(processed.count, isLast: processed.isLast)
        default: return try executeOnMachine(&transaction, now, version)
        }
        return .done
    }

    /// The maximum size of the entries that one `drain` command returns, which keeps its outcome below a megabyte.
    private static let drainBytesMax = 768 << 10

    // MARK: The failover state machine

    /// Executes a command that the failover state machine handles.
    private func executeOnMachine(
        _ transaction: inout StoreTransaction,
        _ now: Timestamp,
        _ version: UInt32
    ) throws(HoldfastError) -> FailoverOutcome {
        if case .resume(let region, let until?) = self { try transaction.checkPause(region, until: until) }
        if case .clearResync(let region, let force) = self, let queue = try transaction.summaries(now: now)[region] {
            guard !queue.isDiverged else { throw .resyncClearsAutomatically(region) }
            // The region that is named as the primary gets no copy, and its queue becomes its backlog.
            if !force, !transaction.awaitsPrimary { try transaction.checkHoleIsPassed(in: region) }
        }
        let outcome = try transaction.decide(now: now, version: version) { (machine, pending) throws(FailoverError) in
            try decide(on: &machine, pending: pending, now: now, version: version)
        } then: { (transaction) throws(HoldfastError) in
            switch self {
            case .pause(let region, let reason, let until): try transaction.pause(region, reason: reason, until: until)
            case .resume(let region, _): try transaction.resume(region)
            case .clearResync(let region, let force): try transaction.clearResync(region, isForced: force)
            default: break
            }
        }
        guard case .observe = self else { return outcome }
        return .events(outcome.events + (try transaction.expire(now: now)))
    }

    private func decide(
        on machine: inout FailoverMachine,
        pending: [RegionID: QueueSummary],
        now: Timestamp,
        version: UInt32
    ) throws(FailoverError) -> FailoverOutcome {
        switch self {
        case .heartbeat(let region): return .events(try machine.heartbeat(region, now: now))
        case .response(let region): return .events(try machine.record(.response, from: region, now: now))
        case .observe(let silences):
            var seen: [RegionID: Int64] = [:]
            for silence in silences { seen[silence.region] = silence.milliseconds }
            return .events(machine.observe(silences: seen, now: now))
        case .demoteAndPromote(let region, let ifEpoch):
            return .promotion(
                try machine.demoteAndPromote(
                    region,
                    comparesAge: version >= Self.choosingVersion,
                    ifEpoch: ifEpoch,
                    pending: pending,
                    now: now
                )
            )
        case .replacePrimary(let region, let successor, let force, let ifEpoch):
            return .promotion(
                try machine.demoteAndPromote(
                    region,
                    to: successor,
                    force: force,
                    ifEpoch: ifEpoch,
                    pending: pending,
                    now: now
                )
            )
        case .switchover(let region, let ifEpoch):
            return .promotion(try machine.switchover(to: region, ifEpoch: ifEpoch, pending: pending, now: now))
        case .closing(let step): return try step.decide(on: &machine, pending: pending, now: now)
        case .recordKeeper(let region):
            machine.recordKeeper(in: region)
            return .done
        case .recordOutbox(let region):
            machine.recordOutbox(in: region)
            return .done
        case .setLease(let milliseconds):
            var new = machine.configuration
            new.leaseMilliseconds = milliseconds
            return .events(try machine.configure(new, pending: pending, now: now))
        case .readmit(let region, let maximumPending, let force, let ifEpoch):
            return .events(
                try machine.readmit(
                    region,
                    maximumPending: maximumPending,
                    force: force,
                    ifEpoch: ifEpoch,
                    pending: pending,
                    now: now
                )
            )
        case .pause(let region, _, _): return .events(try machine.pauseReplay(region, pending: pending, now: now))
        case .resume(let region, _): return .events(try machine.resumeReplay(region, pending: pending, now: now))
        case .clearResync(let region, _): return .events(try machine.clearResync(region, pending: pending, now: now))
        default: preconditionFailure("the failover machine does not handle this command")
        }
    }

    private static func configure(
        _ new: FailoverConfiguration,
        limits: QueueLimits?,
        force: Bool,
        ifEpoch: UInt64?,
        now: Timestamp,
        version: UInt32,
        in transaction: inout StoreTransaction
    ) throws(HoldfastError) -> FailoverOutcome {
        guard transaction.failover != nil else {
            let first = try mappingFailoverErrors { () throws(FailoverError) in
                try FailoverMachine(configuration: new, now: now)
            }
            try transaction.checkShares(new, limits)
            transaction.failover = FailoverState(first, stored: nil, time: nil)
            try transaction.reconfigure(new, limits, continuesPositions: false, marksLateRegions: false, now: now)
            return .events([])
        }
        try transaction.checkEpoch(ifEpoch)
        try transaction.checkShares(new, limits)
        return try transaction.decide(now: now) { (machine, pending) throws(FailoverError) in
            .events(try machine.configure(new, force: force, ifEpoch: ifEpoch, pending: pending, now: now))
        } then: { (transaction) throws(HoldfastError) in
            try transaction.reconfigure(
                new,
                limits,
                continuesPositions: version >= continuedPositionsVersion,
                marksLateRegions: version >= safeLeadVersion,
                now: now
            )
        }
    }
}

extension FailoverCommand.PendingChangeStep {
    fileprivate func decide(on machine: inout FailoverMachine, pending: [RegionID: QueueSummary], now: Timestamp)
        throws(FailoverError) -> FailoverOutcome
    {
        switch self {
        case .handover(let target, let within, let ifEpoch):
            let number = try machine.closeForHandover(
                to: target,
                withinMilliseconds: within,
                ifEpoch: ifEpoch,
                pending: pending,
                now: now
            )
            return .count(number, isLast: true)
        case .failover(let failed, let kind, let ifEpoch):
            // If the successor's database has diverged from the write-ahead log, reject the failover now, rather than
            // after the wait for the leases, during which no region can write.
            if case .failover(let region?, _) = kind, pending[region]?.isDiverged == true { throw .diverged(region) }
            let number = try machine.closeForFailover(of: failed, kind, ifEpoch: ifEpoch, pending: pending, now: now)
            return .count(number, isLast: true)
        case .finish(let number):
            return try machine.finishClosing(number, pending: pending, now: now).map { .promotion($0) } ?? .done
        case .promote(let number, let successor):
            return .promotion(try machine.finishAutomaticFailover(number, with: successor, pending: pending, now: now))
        case .advance(let number, let stage): try machine.advanceClosing(number, to: stage)
        case .withdraw(let number): try machine.withdrawClosing(number)
        }
        return .done
    }
}

extension StoreTransaction {
    /// The acting primary and the epoch, including the uncommitted changes of this transaction.
    var currentLead: Lead {
        guard let failover else { preconditionFailure("a store without a deployment has no primary") }
        return Lead(failover.working)
    }

    var awaitsPrimary: Bool { failover?.working.leases.awaitsPrimary == true }

    /// Treats the store as a restored one if a region has seen a later epoch, and returns the events of the marks.
    ///
    /// A write-ahead log finds its primary and the databases that are behind by itself, so only its epoch is raised.
    fileprivate mutating func recordEpochSeen(_ seen: UInt64, now: Timestamp) throws(HoldfastError) -> [FailoverEvent] {
        guard seen > currentLead.epoch else { return [] }
        guard seen < FailoverMachine.epochSeenMax else {
            throw .invalid(field: "epochSeen", "No store can have had the epoch \(seen).")
        }
        let hasWAL = try wal() != nil
        try updateMachine { $0.passEpoch(seen, awaitsPrimary: !hasWAL) }
        forceCommit()
        var events: [FailoverEvent] = []
        for region in regions where !hasWAL { events += try markResyncAtEnd(region, now: now) }
        return events
    }

    /// Whether a primary that takes leases has rejected these entries, and they were queued before its promotion.
    ///
    /// Only an operator may set those aside, because the primary would then get a lease without them.
    fileprivate mutating func isRejectedBacklog(_ entries: ParkedEntries, of region: RegionID) throws(HoldfastError)
        -> Bool
    {
        guard entries.cause == .attempts, let machine = failover?.working, region == machine.actingPrimary,
            machine.leases.needsClosing, let positions = machine.leases.backlogPositions
        else { return false }
        return entries.positions.lowerBound < (try queue(region).row.startPosition) + positions
    }

    /// Validates the compressed writes (`frames`) of an append command, and builds the store's `AppendCall` from them.
    func appendCall(
        _ frames: [LogFrame],
        to regions: [RegionID],
        ifEpoch: UInt64?,
        now: Timestamp,
        rule: DuplicateRule = .comparedIfHeld
    ) throws(HoldfastError) -> AppendCall {
        try AppendCall.checkRegions(regions)
        do throws(HoldfastError) {
            return try AppendCall(
                frames,
                to: regions,
                ifEpoch: ifEpoch,
                enqueuedAt: now,
                codec: codec,
                duplicateRule: rule
            )
        } catch {
            // The fault is in the command, which no replica can decode. Reject it instead of reporting a damaged store.
            guard error.code == .damaged else { throw error }
            throw .invalid(field: "frames", error.message)
        }
    }

    /// Throws `staleEpoch` if the caller's expected epoch is not the current one.
    func checkEpoch(_ expected: UInt64?) throws(HoldfastError) {
        try failover?.decide { (machine) throws(FailoverError) in try machine.checkEpoch(expected) }
    }

    func check(_ context: FailoverCommand.Context) throws(HoldfastError) {
        if let machine = failover?.working { try context.check(machine) }
        let isCurrent =
            switch context.ifSettings {
            case .configure(let configuration, _, _, _): failover?.working.configuration == configuration
            case .setLimits(let region, let limits): try queue(region).row.limits == limits
            case .setTotalLimits(let limits): totalLimits == limits
            case .setReplaySettings(let region, let settings): try replaySettings(of: region) == settings
            default: true
            }
        guard isCurrent else { throw .concurrentChange }
    }

    /// Runs a command of the failover machine, changes the queues accordingly, and records the events.
    ///
    /// `body`: Runs the command. If it throws, the command is rejected and nothing changes.
    /// `then`: Makes the matching changes to the queues, after `body` has succeeded.
    mutating func decide(
        now: Timestamp,
        version: UInt32 = FailoverCommand.versionMax,
        _ body: (inout FailoverMachine, [RegionID: QueueSummary]) throws(FailoverError) -> FailoverOutcome,
        then: (inout StoreTransaction) throws(HoldfastError) -> Void = { (_) throws(HoldfastError) in }
    ) throws(HoldfastError) -> FailoverOutcome {
        var pending = try summaries(now: now)
        if try wal() != nil {
            for region in regions {
                pending[region]?.isStuck = WALState.isStuck(after: try queue(region).row.attempts, version: version)
            }
        }
        let (epoch, wasAwaited) = (currentLead.epoch, awaitsPrimary)
        let hadLeases = failover?.working.leases.needsClosing == true
        let (outcome, changesLeases) = try updateMachine { (machine) throws(FailoverError) in
            let before = machine.leases
            machine.hasLegacyRules = version < FailoverCommand.safeLeadVersion
            defer { machine.hasLegacyRules = false }
            return (try body(&machine, pending), machine.leases != before)
        }
        // If the state machine has changed, mark the transaction as changed, so that a later error aborts it.
        if !outcome.events.isEmpty || changesLeases { forceCommit() }
        do throws(HoldfastError) {
            if currentLead.epoch != epoch || wasAwaited && !awaitsPrimary, version >= FailoverCommand.safeLeadVersion {
                let row = try queue(currentLead.region).row
                try updateMachine { $0.recordBacklog(positions: row.nextPosition - row.startPosition) }
                // The old primary took leases, so assume that the new one does too. Otherwise the replay could park a
                // rejected write of its backlog before it requests its first lease.
                if hadLeases, row.entries > 0, version >= FailoverCommand.expectedKeeperVersion, try wal() == nil {
                    try updateMachine { $0.recordKeeper(in: $0.actingPrimary) }
                }
            }
            try then(&self)
            try record(outcome.events)
        } catch {
            forceCommit()
            throw error
        }
        return outcome
    }
}
