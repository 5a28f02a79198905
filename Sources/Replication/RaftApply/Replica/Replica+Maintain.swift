internal import HoldfastCore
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
        /// The store that was synced last, its last change at that moment, and the time on the steady clock.
        var synced: (store: String, changeIndex: UInt64, at: Int64)?
        /// The size of the data file's live pages after the last sync.
        var liveBytes: UInt64 = 0
    }

    /// How often a plug syncs while it applies only the commands of an idle cluster, which its engine's log has too.
    ///
    /// Other replicas sync in each round, because their synced indexes show which of them lags behind the log.
    private static let idleSyncMilliseconds: Int64 = 60_000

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
            try? await clock.source.coarse.sleep(milliseconds: options.maintenanceMilliseconds)
        }
        return nil
    }

    private func runMaintenanceRound(_ rounds: inout Rounds, _ status: StoreRounds) async throws(HoldfastError) {
        let stored = try await stateMachine.store.disk.timing { () async throws(HoldfastError) in
            var stored = status.last.withLock { $0 }
            let isIdle = isIdle(rounds)
            if !isIdle || stateMachine.holder.published.lastDigestIndex != stored.digests.keys.max() ?? 0 {
                stored.digests = try await stateMachine.storedDigests()
            }
            if !isIdle { stored.synced = try await sync(&rounds) ?? stored.synced }
            // After a kill, one unsynced call on record suffices to notice a host that skips them all. Only the apply
            // loop records calls, so the first one after a sync must not wait for others.
            if case .callbacks(let engine) = source {
                engine.applier.queue.expediteNext()
                try await checkForOnlyMember(engine, isIdle: isIdle)
                await engine.storeKnownMembers()
            }
            follower?.storeLastReport()
            if !isIdle { rounds.liveBytes = try await stateMachine.store.pageBytes().live }
            stored.space = space(liveBytes: rounds.liveBytes)
            return stored
        }
        status.last.withLock { $0 = stored }
        status.ended.wakeAll()
        await reportGauges()
        rounds.number += 1
        try await follower?.discardSnapshotsIfDue(inRound: rounds.number)
    }

    /// Lets a plug that has no other member trust its own clock, now and immediately after each restart.
    ///
    /// If the log's time is behind, it jumps, and writes that were dated by it age by that much. A queue with an age
    /// limit must therefore have no such write, neither queued nor in flight.
    private func checkForOnlyMember(_ engine: PluggedEngine, isIdle: Bool) async throws(HoldfastError) {
        guard !engine.isOnlyMember, engine.unheardMembers.isEmpty,
            condition.withLock({ $0.table.hasListenedForOthers && $0.table.members.count == 1 })
        else { return }
        let ended = condition.withLock { $0.datedCalls.ended }
        let aging = clock.isBehindWallClock ? try await stateMachine.statistics() : []
        let limited = aging.filter { $0.limits.ageMaxMilliseconds != nil }
        condition.withLock { condition in
            // If `begun` equals the earlier value of `ended`, no append or proposal has been in flight since before the
            // statistics were read, so they are still current.
            let isQuiet = isIdle && condition.datedCalls.begun == ended
            guard limited.allSatisfy({ isQuiet && $0.entries == 0 }) else { return }
            engine.assumeOnlyMember()
            updateWallClockBounds(from: condition.table)
        }
    }

    /// Whether this is a plug that has synced recently, and has applied only the commands of an idle cluster since.
    private func isIdle(_ rounds: Rounds) -> Bool {
        guard case .callbacks = source, let last = rounds.synced else { return false }
        return last.store == stateMachine.storeName && last.changeIndex == stateMachine.holder.published.lastChangeIndex
            && clock.steadyMilliseconds - last.at < Self.idleSyncMilliseconds
    }

    /// Syncs the store, and returns the index that is on disk; nil if the disk is full.
    private func sync(_ rounds: inout Rounds) async throws(HoldfastError) -> UInt64? {
        let (store, now) = (stateMachine.storeName, clock.steadyMilliseconds)
        let changeIndex = stateMachine.holder.published.lastChangeIndex
        do throws(HoldfastError) {
            let index = try await stateMachine.sync()
            rounds.synced = (store, changeIndex, now)
            return index
        } catch {
            // A full disk need not stop the replica. The log keeps the entries after the last index that was synced, so
            // their effects can stay in memory until there is space.
            guard error.isDiskFull else { throw error }
            if rounds.fullDisk.admit() != nil {
                options.logger.error(
                    "The disk is full, so the store cannot be synced",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
            return nil
        }
    }
}
