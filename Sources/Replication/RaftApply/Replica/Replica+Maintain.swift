internal import Holdfast
internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayStore

/// What a maintenance round has learned about the store.
struct StoreStatus: Sendable {
    /// The highest applied log index that has been synced to disk.
    var synced: UInt64
    var digests: [UInt64: String] = [:]
    var space: ReplicaSpace?
}

/// Hands the result of each maintenance round to the task that reports it, which must not wait for the disk.
struct StoreRounds: Sendable {
    let last: Lock<StoreStatus>
    let ended = QueueSignal()

    init(synced: UInt64) { last = Lock(StoreStatus(synced: synced)) }
}

extension Replica {
    /// The state that is carried from one maintenance round to the next.
    private struct Rounds {
        var number = 0
        let fullDisk = LogThrottle()
    }

    /// The number of maintenance rounds between deletions of old snapshots, each of which costs a request to the log.
    private static let roundsPerDiscard = 5

    /// Syncs and measures the store, and frees space, until the task is cancelled.
    func runStoreMaintenance(_ status: StoreRounds) async -> HoldfastError? {
        var rounds = Rounds()
        while !Task.isCancelled {
            let store = stateMachine.store
            do throws(HoldfastError) {
                try await runMaintenanceRound(&rounds, status)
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

    private func runMaintenanceRound(_ rounds: inout Rounds, _ status: StoreRounds) async throws(HoldfastError) {
        let stored = try await stateMachine.store.disk.timing { () async throws(HoldfastError) in
            let digests = try await stateMachine.storedDigests()
            let synced = try await sync(rounds.fullDisk) ?? status.last.withLock { $0.synced }
            let pages = try await stateMachine.store.pageBytes()
            return StoreStatus(synced: synced, digests: digests, space: space(liveBytes: pages.live))
        }
        status.last.withLock { $0 = stored }
        status.ended.wakeAll()
        guard case .log(let log, let transport) = source else { return }
        rounds.number += 1
        guard rounds.number % Self.roundsPerDiscard == 0 else { return }
        var retention = retention(hasTransport: transport != nil)
        if let transport, let newest = try await log.newestSnapshot() {
            retention.snapshot = newest
            await transport.discardSnapshots(of: options.name, before: newest.index)
        }
        if !isLeading { growth.withLock { $0.forgetTrimmable(retention) } }
    }

    /// Syncs the store, and returns the index that is on disk; nil if the disk is full.
    private func sync(_ fullDisk: LogThrottle) async throws(HoldfastError) -> UInt64? {
        do throws(HoldfastError) {
            return try await stateMachine.sync()
        } catch {
            // A full disk need not stop the replica. The log keeps the entries after the last index that was synced, so
            // their effects can stay in memory until there is space.
            guard error.isDiskFull else { throw error }
            if fullDisk.admit() != nil {
                options.logger.error(
                    "The disk is full, so the store cannot be synced",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
            return nil
        }
    }

    /// Compares the members' state digests, and throws `digestMismatch` if a majority cannot agree with this replica.
    ///
    /// Each member votes with the digest in its last report; it has no vote on a digest that was stored at another
    /// index.
    func compareDigests(_ own: [UInt64: String], _ members: [MemberReport]) throws(HoldfastError) {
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
            let remedy =
                if case .callbacks = source {
                    "needs another member's snapshot: restart it without its data in the Raft engine. If it has "
                        + "delivered queues since it diverged, resynchronise those regions."
                } else {
                    "will fetch a snapshot from another member when it is restarted."
                }
            throw HoldfastError(
                code: .digestMismatch,
                message: "At index \(index), this replica's state, \(digest), differs from the majority's. It has "
                    + "stopped, and \(remedy)"
            )
        }
    }
}
