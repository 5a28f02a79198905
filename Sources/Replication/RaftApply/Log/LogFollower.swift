internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import ReplayStore

/// The work of a replica that reads a ``ReplicatedLog`` itself.
///
/// It applies the log, verifies its history, fetches and publishes snapshots, and trims the log. None of this runs in a
/// ``RaftPlug``, whose engine does those jobs.
struct LogFollower: Sendable {
    /// The part that the replica keeps; it does not refer to the replica, which would be a reference cycle.
    final class State: Sendable {
        let log: any ReplicatedLog
        let transport: (any SnapshotTransport)?
        let growth: Lock<LogGrowth>
        /// Held while entries are applied, and while another store replaces the current one.
        let storeChanges = AsyncSemaphore(1)
        let trimming = Lock(RetryState())
        let discarding = Lock(RetryState())
        let lastReport: Lock<LastReport?>
        /// The index in the file of ``LastReport``; the lock is held while that is written.
        let storedReportIndex: Lock<UInt64?>

        init(_ log: any ReplicatedLog, transport: (any SnapshotTransport)?, _ stateMachine: FailoverStateMachine) {
            (self.log, self.transport) = (log, transport)
            growth = Lock(LogGrowth(unmeasuredThrough: stateMachine.applied.index))
            let stored = LastReport(in: stateMachine.directory)
            lastReport = Lock(stored)
            storedReportIndex = Lock(stored?.syncedIndex)
        }
    }

    let replica: Replica
    let state: State

    var log: any ReplicatedLog { state.log }
    var transport: (any SnapshotTransport)? { state.transport }
    var stateMachine: FailoverStateMachine { replica.stateMachine }
    var options: ReplicaOptions { replica.options }
    var clock: LogClock { replica.clock }

    /// Applies the log until the task is cancelled, or until an error stops the replica.
    func run() async -> HoldfastError? {
        var wait = Backoff()
        let outage = LogThrottle()
        while !Task.isCancelled {
            do throws(HoldfastError) {
                // This precedes any snapshot, which would replace the commands that the log has lost.
                try await checkHistory()
                if outage.end() { options.logger.notice("The log is reachable again") }
                if let transport { try await catchUpBySnapshot(from: transport) }
                var compacted: UInt64?
                try await mappingLogErrors {
                    compacted = try await withTaskExecutorPreference(self.options.executor) {
                        try await self.applyEntries()
                    }
                }
                if let compacted, try await !installRequiredSnapshot(beyond: compacted) {
                    await wait.pause(clock.source)
                } else {
                    wait = Backoff()
                }
            } catch {
                guard error.isOutage || replica.waitsForSpace(after: error) else { return stateMachine.stop(error) }
                if error.isOutage, outage.admit() != nil {
                    options.logger.warning("The log cannot be reached", metadata: ["holdfast.error": "\(error)"])
                }
                await wait.pause(clock.source)
            }
        }
        return nil
    }

    /// Applies entries until the stream ends, or until the next entries turn out to have been trimmed.
    ///
    /// - Returns: The index through which the log was trimmed, which a snapshot must cover; nil if the stream ended.
    private func applyEntries() async throws -> UInt64? {
        // Start with the last applied entry, unless it has been trimmed. That ties the stream to this replica's
        // history, even if the log is restored before the next entry arrives.
        let trimmed = try await applyEntries(after: max(stateMachine.applied.index, 1) - 1)
        guard let trimmed, trimmed == stateMachine.applied.index else { return trimmed }
        return try await applyEntries(after: trimmed)
    }

    private func applyEntries(after start: UInt64) async throws -> UInt64? {
        var awaitsLastApplied = start < stateMachine.applied.index
        for try await delivery in log.entries(after: start) {
            if let failure = stateMachine.failure { throw failure }
            switch delivery {
            case .entries(var entries):
                if awaitsLastApplied {
                    guard let place = entries.firstIndex(where: { $0.index > start }) else { continue }
                    try checkIsLastApplied(entries[place])
                    awaitsLastApplied = false
                    entries.removeSubrange(...place)
                    if entries.isEmpty { continue }
                }
                // Count them first: after a full disk, the entries that did fit are not delivered again.
                state.growth.withLock { $0.add(entries) }
                try await state.storeChanges.with { try await replica.apply(entries) }
            case .compacted(let index): return index
            }
        }
        return nil
    }

    /// Runs `body`, which reads the log, ignoring cancellation and converting unknown errors to `logUnavailable`.
    func mappingLogErrors(_ body: () async throws -> Void) async throws(HoldfastError) {
        do {
            try await body()
        } catch let error as HoldfastError {
            // Only `checkHistory` decides that the log has lost commands.
            throw error.code == .logWentBack ? Self.unconfirmedLossError(error) : error
        } catch is CancellationError {
            return
        } catch {
            throw HoldfastError(code: .logUnavailable, message: "Reading the log failed: \(error).")
        }
    }
}
