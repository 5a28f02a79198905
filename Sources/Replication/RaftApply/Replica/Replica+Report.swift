internal import HoldfastCore
internal import HoldfastPlatform
package import RegionFailover
package import ReplayStore

// The exchange of reports between the members. Nothing in it waits for the disk.

extension Replica {
    /// Reports after each maintenance round, and compares the members' digests, until the task is cancelled.
    ///
    /// If a round is overdue, the member reports without it. The other members thus learn what is wrong with this one,
    /// and it learns whether one of them can take over.
    func exchangeReports(_ rounds: StoreRounds, isRestart: Bool) async -> HoldfastError? {
        var version: UInt64 = 0
        var firstReportAt: Int64?
        var mayHaveMissedRestore = true
        while true {
            let overdue = options.maintenanceMilliseconds + options.maintenanceMilliseconds / 2
            await rounds.ended.wait(for: nil, after: version, atMost: overdue, by: clock.source.coarse)
            guard !Task.isCancelled else { return nil }
            version = rounds.ended.version(of: nil)
            let stored = rounds.last.withLock { $0 }
            do throws(HoldfastError) {
                if let follower {
                    // The first call reads the reports, so this member never overwrites its own report of a loss.
                    try await follower.measureEarlierEntries()
                    try await follower.checkReports(condition.withLock { $0.table.members.map(\.report) })
                    if mayHaveMissedRestore { try await follower.checkOwnReport() }
                }
                let report = makeReport(stored)
                try await engine.report(report)
                follower?.state.lastReport.withLock { $0 = LastReport(report) }
                mayHaveMissedRestore = false
                let now = clock.steadyMilliseconds
                condition.withLock { $0.reportedAt = now }
                firstReportAt = firstReportAt ?? now
                let reports = try await readMembers().members.map(\.report)
                let listened = now - (firstReportAt ?? now)
                let mayLack = mayLackMembers(knowing: reports.count, after: listened, isRestart: isRestart)
                try compareDigests(stored.digests, reports, mayLackMembers: mayLack)
                await follower?.discardHistoryIfDue()
            } catch {
                guard error.isOutage else { return stateMachine.stop(error) }
                mayHaveMissedRestore = true
            }
        }
    }

    func makeReport(_ stored: StoreStatus) -> MemberReport {
        let newest = stored.digests.max { $0.key < $1.key }
        var report = MemberReport(
            member: options.name,
            syncedIndex: stored.synced,
            digestIndex: newest?.key ?? 0,
            digest: newest?.value ?? "",
            at: clock.now.time.milliseconds,
            missingSnapshot: missingSnapshot
        )
        (report.version, report.space) = (FailoverCommand.versionMax, stored.space)
        let transfer = currentTransfer
        var health = health
        health.isCatchingUp = !isUpToDate
        health.heldIndex = transfer.index.map { max($0, stored.synced) }
        health.snapshotFailure = transfer.failure
        health.log = follower?.state.growth.withLock { $0.summary } ?? []
        if case let ages = leases.requestAges, !ages.isEmpty || stateMachine.machine?.leases.needsClosing == true {
            health.leaseRequestAges = Dictionary(uniqueKeysWithValues: ages.map { ($0.rawValue, $1) })
        }
        if case .callbacks = source {
            health.firstSessionIndex = stateMachine.holder.published.firstSessionIndex
            if isLeading { health.isLeading = true }
        }
        report.health = health
        return report
    }

    /// Reads the members' reports, and updates the log's clock and the admission of appends from them.
    @discardableResult
    package func readMembers() async throws(HoldfastError) -> MemberTable {
        // A plug rebuilds the reports from the log, and has all earlier ones only once its own report has come back.
        let isComplete = condition.withLock { $0.reportedAt != nil }
        let reports = try await engine.members()
        let applied = stateMachine.applied.index
        return condition.withLock { condition in
            let (now, wall) = (clock.steadyMilliseconds, clock.source.wallMilliseconds)
            let time = max(clock.now.time, Timestamp(milliseconds: wall))
            condition.table.update(reports, now: now, time: time, isComplete: isComplete)
            condition.recordBacklog(applied: applied, now: now)
            let table = condition.table
            if isComplete, table.isAlone { clock.acceptPauses() }
            updateWallClockBounds(from: table)
            admission.withLock { $0.update(table.live) }
            return table
        }
    }

    /// Updates the bounds of the log's clock from the members' wall clocks.
    ///
    /// The caller must hold the lock of `condition`.
    func updateWallClockBounds(from table: MemberTable) {
        // A plug may not have the others' reports yet, so it needs a second clock unless it is the only member.
        let votesMin = if case .callbacks(let engine) = source, !engine.isOnlyMember { 2 } else { 1 }
        let own = clock.source.wallMilliseconds - clock.steadyMilliseconds
        clock.setWallClockBounds(majority: table.majorityOffset(own: own, votesMin: votesMin), peers: table.peerOffset)
    }

    /// By how many milliseconds a member's wall clock is ahead of the other members'; nil if that is not known.
    package func clockError(of member: MemberTable.Member, in table: MemberTable) -> Int64? {
        table.clockError(of: member, logOffset: clock.now.time.milliseconds - clock.steadyMilliseconds)
    }

    /// Makes sure that the clock has the log's time, before a proposal that began at `started` gets its timestamp.
    func confirmTime(since started: Int64) async throws(HoldfastError) {
        // Only the first command of the log may use the wall clock, not the first one of an empty replica.
        if !clock.hasLogTime { try await waitUntilApplied(try await engine.barrier(), since: started) }
        try await catchUpWithWallClocks()
    }

    /// Lets the log's time jump before the first write after all members were down.
    ///
    /// Otherwise that write would seem to be as old as the outage.
    private func catchUpWithWallClocks() async throws(HoldfastError) {
        guard clock.isBehindWallClock else { return }
        try await waitForFirstReports()
        if let readAt = condition.withLock({ $0.table.readAt }), clock.steadyMilliseconds - readAt < 100 { return }
        try await readMembers()
    }

    /// Gives the members of a cluster that has just started from a backup the time to report their clocks.
    ///
    /// Until they have, the log's time is that of the backup, and a new write would seem to be as old.
    private func waitForFirstReports() async throws(HoldfastError) {
        // The wait is counted in real time, because a test's clock may stand still.
        for _ in 0..<30 where rollbacks > 0 && !clock.hasWallClockBounds {
            guard clock.steadyMilliseconds - condition.withLock({ $0.startedAt }) < options.reportMillisecondsMax,
                (try? await Task.sleep(for: .milliseconds(100))) != nil
            else { return }
            try await readMembers()
        }
    }

    /// Calls `append` with the time from which the age of its writes counts.
    ///
    /// This timestamp also orders writes across queues, so it comes from the log's clock and not from the wall clock.
    package func withEnqueueTime<Value, Failure>(_ append: (Timestamp) async throws(Failure) -> Value)
        async throws(Failure) -> Value
    {
        beginDatedCall()
        defer { endDatedCall() }
        // After an error here, the proposal reports it.
        try? await catchUpWithWallClocks()
        return try await append(clock.now.time)
    }

    func beginDatedCall() { condition.withLock { $0.datedCalls.begun += 1 } }

    func endDatedCall() { condition.withLock { $0.datedCalls.ended += 1 } }
}
