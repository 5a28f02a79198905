internal import Holdfast
private import Logging
internal import Platform
internal import RegionFailover
internal import ReplayStore

extension Replica {
    /// The state that is carried from one maintenance round to the next.
    private struct Rounds {
        var number = 0
        var compaction = CompactionTrigger()
        let fullDisk = LogThrottle()
    }

    /// The number of maintenance rounds between deletions of old snapshots, each of which costs a request to the log.
    private static let roundsPerDiscard = 5

    /// Syncs the store, reports to the other members, compares digests and frees space, until the task is cancelled.
    func maintain(_ status: Lock<StoreStatus>) async -> HoldfastError? {
        var rounds = Rounds()
        while !Task.isCancelled {
            let store = stateMachine.store
            do throws(HoldfastError) {
                try await maintain(&rounds, status)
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

    private func maintain(_ rounds: inout Rounds, _ status: Lock<StoreStatus>) async throws(HoldfastError) {
        try await maintainStore(&rounds, status)
        let stored = status.withLock { $0 }
        let members = try await exchangeReports(stored)
        try compareDigests(stored.digests, members)
        rounds.number += 1
        guard case .log(let log, let transport) = source, rounds.number % Self.roundsPerDiscard == 0 else { return }
        var retention = retention(members, hasTransport: transport != nil)
        if let transport, let newest = try await log.newestSnapshot() {
            retention.snapshot = newest
            await transport.discardSnapshots(of: options.name, before: newest.index)
        }
        if !isLeading { growth.withLock { $0.forgetTrimmable(retention) } }
    }

    /// Syncs and measures the store, and compacts it if that is due.
    private func maintainStore(_ rounds: inout Rounds, _ status: Lock<StoreStatus>) async throws(HoldfastError) {
        status.withLock { $0.busySince = clock.source.elapsedMilliseconds }
        defer { status.withLock { $0.busySince = nil } }
        let digests = try await stateMachine.storedDigests()
        do throws(HoldfastError) {
            let synced = try await stateMachine.sync()
            status.withLock { $0.synced = synced }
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
        status.withLock { ($0.digests, $0.space) = (digests, space) }
        // Compact before reporting: the engine may be unreachable for a long time, and compaction does not need it.
        if case .log = source,
            rounds.compaction.isDue(liveBytes: pages.live, freePageBytes: pages.free, diskFreeBytes: space?.freeBytes)
        {
            await compact(&rounds.compaction)
        } else {
            wantsCompaction.withLock { $0 = false }
        }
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
}
