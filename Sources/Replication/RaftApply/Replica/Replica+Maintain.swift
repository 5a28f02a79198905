private import Glibc
internal import Holdfast
private import Logging
internal import Platform
internal import RegionFailover
package import ReplayStore

extension Replica {
    /// Syncs the store, reports to the other members, and compares digests, until the task is cancelled.
    func maintain() async -> HoldfastError? {
        while !Task.isCancelled {
            do throws(HoldfastError) {
                let digests = try await stateMachine.storedDigests()
                try await tellOthers(digests)
                try await compareDigests(digests)
            } catch {
                guard error.isOutage else { return stateMachine.stop(error) }
            }
            // Throws only if the task is cancelled, which ends the loop.
            try? await clock.source.sleep(milliseconds: options.maintenanceMilliseconds)
        }
        return nil
    }

    private func tellOthers(_ digests: [UInt64: String]) async throws(HoldfastError) {
        let synced = try await stateMachine.sync()
        let newest = digests.max { $0.key < $1.key }
        var report = MemberReport(
            member: options.name,
            syncedIndex: synced,
            digestIndex: newest?.key ?? 0,
            digest: newest?.value ?? "",
            at: clock.now.time.milliseconds,
            missingSnapshot: missingSnapshot
        )
        report.version = FailoverCommand.versionMax
        try await engine.report(report)
        reportedAt.withLock { $0 = clock.source.elapsedMilliseconds }
    }

    /// Throws `digestMismatch` if a majority of the members has another state, or if no state can have a majority.
    ///
    /// Members that have not reached the digest's index yet have no vote.
    private func compareDigests(_ own: [UInt64: String]) async throws(HoldfastError) {
        let members = try await engine.members()
        for (index, digest) in own.sorted(by: { $0.key > $1.key }) {
            let votes = members.filter { $0.digestIndex == index && $0.member != options.name }.map(\.digest) + [digest]
            guard votes.count > 1, Set(votes).count > 1 else { continue }
            let most = members.count / 2 + 1
            let own = votes.count { $0 == digest }
            guard own < most else { continue }
            let isMajorityElsewhere = Set(votes).contains { vote in
                vote != digest && votes.count { $0 == vote } >= most
            }
            // If the members without a vote could still give this state a majority, wait for them.
            let open = members.count - votes.count
            guard isMajorityElsewhere || own + open < most else { continue }
            throw HoldfastError(
                code: .digestMismatch,
                message: isMajorityElsewhere
                    ? "At index \(index) most members have another state than this replica, \(digest). It has stopped, "
                        + "and takes a snapshot of another member when it is started again."
                    : "At index \(index) no state has a majority: \(Set(votes).sorted().joined(separator: ", ")). All "
                        + "replicas stop. Compare their stores with 'holdfast diff' before you trust one."
            )
        }
    }

    // MARK: Leading

    /// Campaigns for the leadership, and does the leader's work while this member leads, until the task is cancelled.
    func lead() async -> HoldfastError? {
        var wait = Backoff()
        while !Task.isCancelled {
            // An engine with callbacks does not say how far its log reaches, but this read covers all of it.
            if case .callbacks = source, !isUpToDate, (try? await self.wait(for: .linearizable)) != nil {
                end.withLock { $0 = 0 }
            }
            // Without the current state, a replica cannot do the leader's work.
            guard isUpToDate else {
                await wait.pause(clock.source)
                continue
            }
            do {
                try await engine.lead(as: options.name) { leadership in
                    let session = ReplicaSession(self, while: leadership)
                    try await session.takeOver()
                    self.begin(session)
                    defer { self.endLeadership() }
                    try await withThrowingTaskGroup { group in
                        group.addTask { try await self.lookAfter(session) }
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

    private func begin(_ session: ReplicaSession) {
        leading.withLock { $0 = session }
        options.logger.info("This replica leads", metadata: ["holdfast.member": "\(options.name)"])
    }

    private func endLeadership() {
        leading.withLock { $0 = nil }
        // Another member trims from now on, so this member's last failure does not matter.
        trimming.withLock { $0 = Trimming() }
        options.logger.info("This replica does not lead any more", metadata: ["holdfast.member": "\(options.name)"])
    }

    private func lookAfter(_ session: ReplicaSession) async throws {
        var digestAt = stateMachine.applied.index
        var wanted = WantedSnapshot()
        while !Task.isCancelled {
            if let failure = stateMachine.failure { throw failure }
            guard missingSnapshot == nil else {
                throw HoldfastError(code: .notLeader, message: "This replica waits for a snapshot, and leads no more.")
            }
            guard !session.isOver else { throw HoldfastError(code: .notLeader, message: "Another member has led.") }
            if stateMachine.applied.index >= digestAt + ReplicationLimits.digestInterval {
                digestAt = try await session.checkDigest()
            }
            if case .log(let log, let transport) = source {
                let members = try await log.members()
                if let transport, try await isSnapshotDue(log, members, &wanted) {
                    // Only a snapshot with a higher index replaces the published one. In a quiet log, this entry raises
                    // the index.
                    if wanted.index == stateMachine.applied.index { _ = try await session.checkDigest() }
                    try await publishSnapshot(through: transport)
                    growth.withLock { $0.snapshotTaken() }
                }
                try await trimWhereDue(log, members, hasTransport: transport != nil)
            }
            try await clock.source.sleep(milliseconds: options.maintenanceMilliseconds)
        }
    }

    /// Whether the log has grown enough since the last snapshot, or a member cannot get the newest one.
    ///
    /// A snapshot can be lost, for example with the disk that it was on.
    private func isSnapshotDue(
        _ log: any ReplicatedLog,
        _ members: [MemberReport],
        _ wanted: inout WantedSnapshot
    ) async throws(HoldfastError) -> Bool {
        if growth.withLock({ $0.sinceSnapshot }) >= options.snapshotEveryBytes { return true }
        guard let missing = members.compactMap(\.missingSnapshot).max(), missing <= stateMachine.applied.index,
            missing == (try await log.newestSnapshot()?.index ?? 0)
        else { return false }
        return wanted.isMissed(missing)
    }

    /// Writes a snapshot, offers it to the other members, and publishes its manifest.
    package func publishSnapshot(through transport: any SnapshotTransport) async throws(HoldfastError) {
        let scratch = try stateMachine.directory.makeScratch("offered-\(UInt64.random(in: 0...(.max)))")
        defer { try? FileSystem.removeTree(scratch) }
        var manifest = try await stateMachine.writeSnapshot(to: scratch + "/snapshot")
        manifest.member = options.name
        manifest = try await transport.offer(scratch + "/snapshot", manifest)
        try await log.publish(manifest)
        options.logger.info("A snapshot was published", metadata: ["holdfast.index": "\(manifest.index)"])
    }

    /// Trims the log if a trim is due, and records a failure.
    ///
    /// A failure only makes the log grow. So this member goes on leading, and tries again after 10 s.
    private func trimWhereDue(
        _ log: any ReplicatedLog,
        _ members: [MemberReport],
        hasTransport: Bool
    ) async throws(HoldfastError) {
        let now = clock.source.elapsedMilliseconds
        guard trimming.withLock({ $0.isDue(at: now) }) else { return }
        do throws(HoldfastError) {
            try await trim(log, members, hasTransport: hasTransport)
            trimming.withLock { $0 = Trimming() }
        } catch {
            guard error.isOutage else { throw error }
            guard trimming.withLock({ $0.failed(error, at: now) }) else { return }
            options.logger.warning(
                "The log cannot be trimmed, and grows; it is tried again",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }

    /// Trims the entries that every member has on disk; a member that is far behind must take the newest snapshot.
    private func trim(
        _ log: any ReplicatedLog,
        _ members: [MemberReport],
        hasTransport: Bool
    ) async throws(HoldfastError) {
        guard let slowest = members.map(\.syncedIndex).min() else { return }
        var through = slowest
        if hasTransport {
            let cut = growth.withLock { $0.index(atMost: options.logRetainedBytes) }
            // Keep all entries after the newest snapshot: an empty replica takes the snapshot, and then reads them.
            through = min(max(slowest, cut ?? 0), try await log.newestSnapshot()?.index ?? 0)
        }
        let kept = options.logRetainedEntries
        guard let entry = growth.withLock({ $0.index(keeping: kept) }) else { return }
        through = min(through, entry)
        guard through > growth.withLock({ $0.trimmedThrough }) else { return }
        try await log.trim(through: through)
        growth.withLock { $0.trimmed(through: through) }
    }
}

/// How the last trim of the log ended.
struct Trimming: Sendable {
    private static let pauseMilliseconds: Int64 = 10_000
    /// Why the last trim failed; nil if it did not.
    private(set) var failure: HoldfastError?
    private var failedAt: Int64 = 0

    func isDue(at elapsed: Int64) -> Bool { failure == nil || elapsed - failedAt >= Self.pauseMilliseconds }

    /// Records a failure; returns true for the first one since the last successful trim.
    mutating func failed(_ error: HoldfastError, at elapsed: Int64) -> Bool {
        defer { (failure, failedAt) = (error, elapsed) }
        return failure == nil
    }
}

/// Counts for how many rounds a member could not get the newest snapshot.
private struct WantedSnapshot {
    /// The snapshot's index.
    private(set) var index: UInt64?
    private var rounds = 0

    /// After how many rounds another snapshot is made; before that, the cause may be a short failure of the network.
    private static let roundsMax = 10

    mutating func isMissed(_ index: UInt64) -> Bool {
        rounds = self.index == index ? rounds + 1 : 1
        self.index = index
        return rounds >= Self.roundsMax
    }
}

/// How the log has grown since this replica started: the indices of its entries, and their sizes.
struct LogGrowth: Sendable {
    /// The entries that were not trimmed, each with the total of bytes up to and including it.
    private var entries: [(index: UInt64, bytes: UInt64)] = []
    private var bytes: UInt64 = 0
    private var bytesAtSnapshot: UInt64 = 0
    private(set) var trimmedThrough: UInt64 = 0

    /// The bytes that were added since this replica last published a snapshot.
    var sinceSnapshot: UInt64 { bytes - bytesAtSnapshot }

    mutating func add(_ new: [LogEntry]) {
        for entry in new where entry.index > entries.last?.index ?? 0 {
            bytes += UInt64(entry.command.count)
            entries.append((entry.index, bytes))
        }
    }

    mutating func snapshotTaken() { bytesAtSnapshot = bytes }

    mutating func trimmed(through index: UInt64) {
        trimmedThrough = index
        entries.removeAll { $0.index <= index }
    }

    /// The index up to which the log can be trimmed if its newest `kept` bytes must stay; nil if it has no more than
    /// that.
    func index(atMost kept: UInt64) -> UInt64? {
        guard bytes > kept else { return nil }
        return entries.last { $0.bytes < bytes - kept }?.index
    }

    /// The index up to which the log can be trimmed if its newest `kept` entries must stay; nil if it has no more than
    /// that.
    func index(keeping kept: UInt64) -> UInt64? {
        guard UInt64(entries.count) > kept else { return nil }
        return entries[entries.count - 1 - Int(kept)].index
    }
}
