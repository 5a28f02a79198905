internal import Holdfast
private import Logging
internal import Platform
internal import RegionFailover
internal import ReplayStore

extension Replica {
    /// The state that is carried from one maintenance round to the next.
    private struct Rounds {
        var number = 0
        /// The highest applied log index that has been synced to disk.
        var synced: UInt64
        var compaction = CompactionTrigger()
        let fullDisk = LogThrottle()
    }

    /// How long after its last report a member's disk space still limits appends, in milliseconds.
    ///
    /// If three maintenance rounds take longer than this, their duration applies instead.
    private static let silenceMilliseconds: Int64 = 10_000
    /// The number of maintenance rounds between deletions of old snapshots, each of which costs a request to the log.
    private static let roundsPerDiscard = 5

    /// Syncs the store, reports to the other members, compares digests and frees space, until the task is cancelled.
    func maintain() async -> HoldfastError? {
        var rounds = Rounds(synced: stateMachine.applied.index)
        while !Task.isCancelled {
            let store = stateMachine.store
            do throws(HoldfastError) {
                try await maintain(&rounds)
            } catch {
                // `closed` is harmless if a snapshot was installed during this round, because that closes the previous
                // store.
                let isReplaced = error.code == .closed && store !== stateMachine.store
                guard error.isOutage || isReplaced else { return stateMachine.stop(error) }
            }
            // The sleep throws only if the task is cancelled, which also ends the loop.
            try? await clock.source.sleep(milliseconds: options.maintenanceMilliseconds)
        }
        return nil
    }

    private func maintain(_ rounds: inout Rounds) async throws(HoldfastError) {
        let digests = try await stateMachine.storedDigests()
        do throws(HoldfastError) {
            rounds.synced = try await stateMachine.sync()
        } catch {
            // A full disk need not stop the replica. The log keeps the entries after the last synced index that this
            // member has reported, so their effects can stay in memory until there is space.
            guard error.isDiskFull, case .log = source else { throw error }
            if rounds.fullDisk.admit() != nil {
                options.logger.error(
                    "The disk is full, so the store cannot be synced",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
        }
        let pages = try await stateMachine.store.pageBytes()
        let space = space(liveBytes: pages.live)
        // Compact before reporting: the engine may be unreachable for a long time, and compaction does not need it.
        if case .log = source,
            rounds.compaction.isDue(liveBytes: pages.live, freePageBytes: pages.free, diskFreeBytes: space?.freeBytes)
        {
            await compact(&rounds.compaction)
        } else {
            wantsCompaction.withLock { $0 = false }
        }
        try await report(rounds.synced, digests, space)
        let members = try await engine.members()
        let (now, silence) = (
            clock.source.elapsedMilliseconds, max(Self.silenceMilliseconds, 3 * options.maintenanceMilliseconds)
        )
        admission.withLock { $0.update(members, now: now, silence: silence) }
        try compareDigests(digests, members)
        rounds.number += 1
        guard case .log(let log, let transport) = source, rounds.number % Self.roundsPerDiscard == 0 else { return }
        var retention = LogRetention(options: options, members: members, hasTransport: transport != nil)
        if let transport, let newest = try await log.newestSnapshot() {
            retention.snapshot = newest
            await transport.discardSnapshots(of: options.name, before: newest.index)
        }
        if !isLeading { growth.withLock { $0.forgetTrimmable(retention) } }
    }

    private func report(_ synced: UInt64, _ digests: [UInt64: String], _ space: ReplicaSpace?)
        async throws(HoldfastError)
    {
        let newest = digests.max { $0.key < $1.key }
        var report = MemberReport(
            member: options.name,
            syncedIndex: synced,
            digestIndex: newest?.key ?? 0,
            digest: newest?.value ?? "",
            at: clock.now.time.milliseconds,
            missingSnapshot: missingSnapshot
        )
        (report.version, report.space) = (FailoverCommand.versionMax, space)
        try await engine.report(report)
        reportedAt.withLock { $0 = clock.source.elapsedMilliseconds }
    }

    /// Compares the members' state digests, and throws `digestMismatch` if a majority cannot agree with this replica.
    ///
    /// Each member votes with the digest in its last report; it has no vote on a digest that was stored at another
    /// index.
    private func compareDigests(_ own: [UInt64: String], _ members: [MemberReport]) throws(HoldfastError) {
        for (index, digest) in own.sorted(by: { $0.key > $1.key }) {
            let votes = members.filter { $0.digestIndex == index && $0.member != options.name }.map(\.digest) + [digest]
            guard votes.count > 1, Set(votes).count > 1 else { continue }
            let most = members.count / 2 + 1
            let own = votes.count { $0 == digest }
            guard own < most else { continue }
            let isMajorityElsewhere = Set(votes).contains { vote in
                vote != digest && votes.count { $0 == vote } >= most
            }
            // Do not stop yet if the members that have not reported a digest for this index could still give this
            // replica's digest a majority.
            let open = members.count - votes.count
            guard isMajorityElsewhere || own + open < most else { continue }
            guard isMajorityElsewhere else { throw .noMajority(at: index, among: votes) }
            throw HoldfastError(
                code: .digestMismatch,
                message: "At index \(index), this replica's state, \(digest), differs from the majority's. It has "
                    + "stopped, and will fetch a snapshot from another member when it is restarted."
            )
        }
    }

    // MARK: Leadership

    /// Campaigns for the leadership and does the leader's work whenever elected, until the task is cancelled.
    func lead() async -> HoldfastError? {
        var wait = Backoff()
        while !Task.isCancelled {
            // A callback-based engine does not expose its last index, but a linearizable read proves that this replica
            // has caught up.
            if case .callbacks = source, !isUpToDate, (try? await self.wait(for: .linearizable)) != nil {
                end.withLock { $0 = 0 }
            }
            // Do not campaign while this replica lags behind the log, waits for a snapshot or disk space, or needs to
            // compact its store.
            guard isUpToDate, (try? checkFitToLead()) != nil else {
                await wait.pause(clock.source)
                continue
            }
            do {
                try await engine.lead(as: options.name) { leadership in
                    let session = ReplicaSession(self, while: leadership)
                    try await session.takeOver()
                    self.begin(session)
                    defer { self.endLeadership() }
                    // Check again, because a compaction may have begun during the campaign. Any later compaction sees
                    // that this member is the leader, and waits.
                    try self.checkFitToLead()
                    try await withThrowingTaskGroup { group in
                        group.addTask { try await self.runMaintenance(session) }
                        if let whileLeading = self.whileLeading { group.addTask { try await whileLeading(self) } }
                        // If one task fails, the other is cancelled, and the leadership ends.
                        for try await _ in group {}
                    }
                }
                wait = Backoff()
            } catch let error as HoldfastError where error.code == .poisoned || error.code == .closed {
                return error
            } catch {
                // The leadership was lost, or the engine cannot be reached. This member campaigns again after a pause.
                options.logger.debug(
                    "The leadership has ended, or could not be obtained",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
            if let failure = stateMachine.failure { return failure }
            await wait.pause(clock.source)
        }
        return nil
    }

    private func checkFitToLead() throws(HoldfastError) {
        guard missingSnapshot != nil || isWaitingForSpace || wantsCompaction.withLock({ $0 }) else { return }
        throw HoldfastError(
            code: .notLeader,
            message: "This replica is waiting for a snapshot or for disk space, or is compacting its store."
        )
    }

    private func begin(_ session: ReplicaSession) {
        leading.withLock { $0 = session }
        options.logger.info("This replica leads", metadata: ["holdfast.member": "\(options.name)"])
    }

    private func endLeadership() {
        leading.withLock { $0 = nil }
        // Clear the last trim failure, because trimming the log is now the next leader's job.
        trimming.withLock { $0 = RetryState() }
        options.logger.info("This replica does not lead any more", metadata: ["holdfast.member": "\(options.name)"])
    }

    private func runMaintenance(_ session: ReplicaSession) async throws {
        var digestAt = stateMachine.applied.index
        var snapshots = SnapshotAttempts()
        while !Task.isCancelled {
            if let failure = stateMachine.failure { throw failure }
            try checkFitToLead()
            guard !session.isOver else { throw HoldfastError(code: .notLeader, message: "The leadership has expired.") }
            if stateMachine.applied.index >= digestAt + ReplicationLimits.digestInterval {
                digestAt = try await session.checkDigest()
            }
            if case .log(let log, let transport) = source { try await maintain(log, transport, session, &snapshots) }
            try await clock.source.sleep(milliseconds: options.maintenanceMilliseconds)
        }
    }
}
