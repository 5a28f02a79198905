internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import RegionFailover
package import ReplayStore

// The leader publishes snapshots and trims the log; ``LogRetention`` decides when.

extension Replica {
    /// Writes a snapshot, offers it to the other members, and publishes its manifest; a plug cannot do that.
    package func publishSnapshot(through transport: any SnapshotTransport) async throws(HoldfastError) {
        guard let follower else { preconditionFailure("the replica of a RaftPlug publishes no snapshots") }
        try await follower.publishSnapshot(through: transport)
    }
}

extension LogFollower {
    /// See ``Replica/trimFailure``.
    var trimFailure: HoldfastError? {
        state.trimming.withLock { $0.failure } ?? state.discarding.withLock { $0.failure }
    }

    /// Uses the reports that were read last.
    ///
    /// If one is outdated, that only makes the leader keep more of the log.
    var retention: LogRetention {
        let table = replica.condition.withLock { $0.table }
        let (reports, held) = (table.members.map(\.report), table.live.compactMap(\.health?.heldIndex))
        return LogRetention(options: options, members: reports, hasTransport: transport != nil, heldIndices: held)
    }

    /// Publishes a snapshot and trims the log, if either is due.
    func snapshotAndTrim(session: ReplicaSession, attempts: inout SnapshotAttempts) async throws(HoldfastError) {
        var retention = retention
        if let transport {
            retention.snapshot = try await log.newestSnapshot()
            let live = try await stateMachine.store.pageBytes().live
            let isMissed = attempts.isNeededByMember(
                retention,
                applied: stateMachine.applied.index,
                trimmed: state.growth.withLock { $0.trimmedThrough }
            )
            if isMissed || state.growth.withLock({ retention.isSnapshotDue($0, liveBytes: live) }),
                try await attemptSnapshot(after: retention.snapshotIndex, transport, session, &attempts.retry)
            {
                retention.snapshot = try await log.newestSnapshot()
            }
        }
        try await trimIfDue(retention)
    }

    /// Publishes a snapshot, and returns whether it did.
    ///
    /// A full disk returns false instead of throwing, which would make the leader step down. The leader must keep
    /// delivering the queues, because that frees disk space.
    private func attemptSnapshot(
        after published: UInt64,
        _ transport: any SnapshotTransport,
        _ session: ReplicaSession,
        _ retry: inout RetryState
    ) async throws(HoldfastError) -> Bool {
        let now = clock.source.elapsedMilliseconds
        guard retry.isDue(at: now) else { return false }
        // Only a snapshot with a higher index replaces the published one, so advance an idle log by one entry.
        if published == stateMachine.applied.index { _ = try await session.checkDigest() }
        do throws(HoldfastError) {
            try await publishSnapshot(through: transport)
        } catch {
            if retry.recordFailure(error, at: now), !Task.isCancelled {
                options.logger.warning(
                    "A snapshot cannot be published; retrying",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
            guard error.isDiskFull else { throw error }
            return false
        }
        retry = RetryState()
        return true
    }

    fileprivate func publishSnapshot(through transport: any SnapshotTransport) async throws(HoldfastError) {
        try await replica.checkRoomForSnapshot()
        let scratch = try stateMachine.makeScratchDirectory()
        defer { scratch.remove() }
        var manifest = try await stateMachine.writeSnapshot(to: scratch.path + "/snapshot")
        manifest.member = options.name
        manifest = try await transport.offer(scratch.path + "/snapshot", manifest)
        try await log.publish(manifest)
        options.logger.info(
            "A snapshot was published",
            metadata: ["holdfast.index": "\(manifest.index)", "holdfast.bytes": "\(manifest.bytes)"]
        )
    }

    /// Trims the log if a trim is due, and records a failure.
    ///
    /// A failed trim only lets the log grow, so this member remains the leader and retries after 10 s.
    private func trimIfDue(_ retention: LogRetention) async throws(HoldfastError) {
        let now = clock.source.elapsedMilliseconds
        guard state.trimming.withLock({ $0.isDue(at: now) }) else { return }
        do throws(HoldfastError) {
            if let through = state.growth.withLock({ retention.trimIndex($0) }) {
                try await log.trim(through: through)
                state.growth.withLock { $0.recordTrim(through: through) }
            }
            state.trimming.withLock { $0 = RetryState() }
        } catch {
            guard error.isOutage else { throw error }
            guard state.trimming.withLock({ $0.recordFailure(error, at: now) }) else { return }
            options.logger.warning(
                "The log cannot be trimmed, and is growing; retrying",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }
}

/// The last failure of a periodic task, such as trimming the log, which is retried only after a pause of 10 s.
struct RetryState: Sendable {
    private static let pauseMilliseconds: Int64 = 10_000
    /// Why the last attempt failed; nil if it did not.
    private(set) var failure: HoldfastError?
    private var failedAt: Int64 = 0

    func isDue(at elapsed: Int64) -> Bool { failure == nil || elapsed - failedAt >= Self.pauseMilliseconds }

    /// Records a failure; returns true for the first one since the last success.
    mutating func recordFailure(_ error: HoldfastError, at elapsed: Int64) -> Bool {
        defer { (failure, failedAt) = (error, elapsed) }
        return failure == nil
    }
}

/// The leader's record of failures to publish or fetch a snapshot, which is kept between maintenance rounds.
struct SnapshotAttempts {
    var retry = RetryState()
    /// The index of the snapshot that a member reports it cannot fetch, and the number of rounds this has lasted.
    private var missed: (index: UInt64, rounds: Int)?

    /// The number of maintenance rounds before the leader replaces a snapshot that a member cannot fetch.
    ///
    /// The leader waits because the fetch may have failed only due to a brief network fault.
    private static let roundsMax = 10

    /// Whether to publish a new snapshot for a member that cannot use the newest one, which may be lost or too old.
    mutating func isNeededByMember(_ retention: LogRetention, applied: UInt64, trimmed: UInt64) -> Bool {
        guard let index = retention.members.compactMap(\.missingSnapshot).max(), index <= applied,
            index == retention.snapshotIndex
        else { return false }
        let rounds = (missed?.index == index ? missed?.rounds ?? 0 : 0) + 1
        missed = (index, rounds)
        return retention.snapshot == nil || index < trimmed || rounds >= Self.roundsMax
    }
}
