internal import Holdfast
private import Logging
internal import Platform
internal import ReplayFormat
internal import ReplayStore

// How a replica applies a log that it reads itself.

extension Replica {
    /// Applies the log until the task is cancelled, or until an error stops the replica.
    func follow(_ log: any ReplicatedLog, _ transport: (any SnapshotTransport)?) async -> HoldfastError? {
        var wait = Backoff()
        let outage = Seldom()
        while !Task.isCancelled {
            do throws(HoldfastError) {
                try await checkIdentity(of: log)
                if outage.end() { options.logger.notice("The log is reached again") }
                if let transport { try await catchUpBySnapshot(log, transport) }
                try await reading {
                    try await self.checkLast(log)
                    let compacted = try await withTaskExecutorPreference(self.options.executor) {
                        try await self.applyEntries(log)
                    }
                    if let compacted { try await self.takeSnapshot(beyond: compacted, log, transport) }
                }
                wait = Backoff()
            } catch {
                guard error.code == .logUnavailable || error.code == .outcomeUnknown else {
                    return stateMachine.stop(error)
                }
                if outage.turn() != nil {
                    options.logger.warning("The log cannot be reached", metadata: ["holdfast.error": "\(error)"])
                }
                await wait.pause(clock.source)
            }
        }
        return nil
    }

    /// Throws `logWentBack` if this is another log, or if the log ends before the last entry that this replica has
    /// applied.
    private func checkIdentity(of log: any ReplicatedLog) async throws(HoldfastError) {
        // Read the applied index first: entries may be applied while the log answers.
        let index = stateMachine.applied.index
        let identity = try await log.identity()
        guard identity.cluster == stateMachine.cluster else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The log is \(identity.cluster.hex), and this replica's is \(stateMachine.cluster.hex): the log was "
                    + "recreated. Nothing was applied. Point the replica to its log, or begin with a new directory."
            )
        }
        guard identity.lastIndex >= index else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The log ends at index \(identity.lastIndex), and this replica has applied \(index): the engine "
                    + "was restored from an older state, and has forgotten commands that were acknowledged. Nothing "
                    + "was changed. Keep this replica's directory: it has commands that the log has lost."
            )
        }
        // The last index may belong to no command, and then it is never applied. The barrier is the index of a command.
        let present = try await log.barrier()
        end.withLock { $0 = present }
    }

    /// Throws `logWentBack` if the log has no entry, or another one, at the last index that this replica has applied.
    ///
    /// Such a log was restored from an older state, and has grown since. If the log has deleted the entry, this cannot
    /// be checked.
    private func checkLast(_ log: any ReplicatedLog) async throws {
        let index = stateMachine.applied.index
        guard index > 0 else { return }
        for try await delivery in log.entries(after: index - 1) {
            guard case .entries(let entries) = delivery else { return }
            guard let entry = entries.first(where: { $0.index >= index }) else { continue }
            guard entry.index == index else {
                throw HoldfastError(
                    code: .logWentBack,
                    message:
                        "This replica has applied a command at index \(index), and the log has none there: the engine "
                        + "was restored from an older state, and has gone on since. Nothing was changed. Keep this "
                        + "replica's directory: it has commands that the log has lost."
                )
            }
            // `apply` throws if this is not the command that was applied.
            _ = try await stateMachine.apply([entry])
            return
        }
    }

    /// Applies entries until the log ends, or until it has deleted the next ones.
    ///
    /// - Returns: The index up to which entries are missing; a snapshot has them.
    private func applyEntries(_ log: any ReplicatedLog) async throws -> UInt64? {
        for try await delivery in log.entries(after: stateMachine.applied.index) {
            if let failure = stateMachine.failure { throw failure }
            switch delivery {
            case .entries(let entries):
                try await take(entries)
                growth.withLock { $0.add(entries) }
            case .compacted(let index): return index
            }
        }
        return nil
    }

    /// Runs `body`, which reads entries, and converts its errors; returns if the task was cancelled.
    private func reading(_ body: () async throws -> Void) async throws(HoldfastError) {
        do {
            try await body()
        } catch let error as HoldfastError {
            throw error
        } catch is CancellationError {
            return
        } catch {
            throw HoldfastError(code: .logUnavailable, message: "The log's entries have ended: \(error).")
        }
    }

    /// Applies entries, and delivers the outcomes of this process's proposals.
    func take(_ entries: [LogEntry]) async throws(HoldfastError) {
        let results = try await stateMachine.apply(entries)
        clock.applied(stateMachine.time)
        for result in results { proposals.resolve(result) }
        applied.reach(stateMachine.applied.index)
    }
}
