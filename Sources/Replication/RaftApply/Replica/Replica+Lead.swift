internal import Holdfast
private import Logging
internal import Platform
internal import ReplayStore

// The election of the leader, and the conditions under which a member gives the leadership up.

extension Replica {
    /// Campaigns for the leadership and does the leader's work whenever elected, until the task is cancelled.
    func lead() async -> HoldfastError? {
        var wait = Backoff()
        while !Task.isCancelled {
            // A callback-based engine does not expose its last index, but a linearizable read proves that this replica
            // has caught up.
            if case .callbacks = source, !isUpToDate, (try? await self.wait(for: .linearizable)) != nil {
                end.withLock { $0 = 0 }
            }
            // Do not campaign while this replica lags behind the log, waits for a snapshot or its disk, or needs to
            // compact its store.
            guard isUpToDate, (try? checkFitToLead()) != nil else {
                await wait.pause(clock.source)
                continue
            }
            let work = Lock<Task<Void, any Error>?>(nil)
            var failure: HoldfastError?
            do {
                try await engine.lead(as: options.name) { leadership in
                    let session = ReplicaSession(self, while: leadership)
                    try await session.takeOver()
                    self.begin(session)
                    defer { self.endLeadership() }
                    // Check again, because a compaction may have begun during the campaign. Any later compaction sees
                    // that this member is the leader, and waits.
                    try self.checkFitToLead()
                    let task = Task { try await self.work(session) }
                    work.withLock { $0 = task }
                    try await self.supervise(task)
                }
                wait = Backoff()
            } catch let error as HoldfastError where error.code == .poisoned || error.code == .closed {
                failure = error
            } catch {
                // The leadership was lost, or the engine cannot be reached. This member campaigns again after a pause.
                options.logger.debug(
                    "The leadership has ended, or could not be obtained",
                    metadata: ["holdfast.error": "\(error)"]
                )
            }
            _ = await work.withLock { $0 }?.result
            if let failure = failure ?? stateMachine.failure { return failure }
            await wait.pause(clock.source)
        }
        return nil
    }

    private func work(_ session: ReplicaSession) async throws {
        try await withThrowingTaskGroup { group in
            group.addTask { try await self.runMaintenance(session) }
            if let whileLeading { group.addTask { try await whileLeading(self) } }
            // If one task fails, the other is cancelled, and the leadership ends.
            for try await _ in group {}
        }
    }

    /// Waits for the leader's work to end, and passes a cancellation on to it.
    ///
    /// If this member stops making progress, the call cancels the work and throws without waiting for it. A task that
    /// waits for the disk cannot be interrupted, and would keep the leadership for as long as the disk hangs.
    private func supervise(_ work: Task<Void, any Error>) async throws {
        let (endings, ending) = AsyncStream<Result<Void, any Error>>.makeStream()
        let watchdog = Task {
            while (try? await clock.source.sleep(milliseconds: 500)) != nil {
                do throws(HoldfastError) { try checkProgress() } catch { ending.yield(.failure(error)) }
            }
        }
        defer {
            watchdog.cancel()
            work.cancel()
        }
        Task { ending.yield(await work.result) }
        // Wait in another task, because a cancellation would end the iteration before the work has ended.
        let first = Task { await endings.first { _ in true } }
        let result = await withTaskCancellationHandler {
            await first.value
        } onCancel: {
            work.cancel()
        }
        try result?.get()
    }

    private func checkFitToLead() throws(HoldfastError) {
        try checkProgress()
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
