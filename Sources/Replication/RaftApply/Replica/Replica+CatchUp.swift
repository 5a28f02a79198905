internal import HoldfastCore
internal import HoldfastPlatform
internal import ReplayStore

// How far a replica is behind the log. It proposes nothing until it has caught up.

/// A replica's attempts to catch up through a snapshot.
struct SnapshotTransfer: Sendable {
    /// The index of the snapshot that the replica is fetching, or after which it is catching up.
    var index: UInt64?
    /// Why the last attempt has failed.
    var failure: String?
    /// The index of the last snapshot whose download was logged.
    var loggedIndex: UInt64?
}

/// What keeps a replica from applying the log, and how far it has to go.
///
/// The fields share one lock, so that a replica never seems up to date between two steps of a transfer.
struct ReplicaProgress: Sendable {
    /// The last index of the log when the replica connected to it; nil before that.
    ///
    /// It covers a snapshot in transfer.
    var catchUpIndex: UInt64?
    /// See ``Replica/missingSnapshot``.
    var missingSnapshot: UInt64?
    var transfer = SnapshotTransfer()
    /// See ``Replica/rollbacks``.
    var rollbacks = 0
    /// Whether an entry did not fit on the disk, and is being retried.
    var isWaitingForSpace = false
    /// Whether two checks have found that the log lacks commands that this replica has applied.
    var hasConfirmedLoss = false

    func isUpToDate(applied: UInt64) -> Bool { missingSnapshot == nil && applied >= catchUpIndex ?? .max }
}

extension Replica {
    /// Whether this replica has applied everything that was in the log when the replica connected to it.
    package var isUpToDate: Bool {
        let applied = stateMachine.applied.index
        return progress.withLock { $0.isUpToDate(applied: applied) }
    }

    /// The transfer of a snapshot, which ends once this replica has caught up.
    var currentTransfer: SnapshotTransfer {
        let applied = stateMachine.applied.index
        return progress.withLock { progress in
            if progress.isUpToDate(applied: applied) { progress.transfer = SnapshotTransfer() }
            return progress.transfer
        }
    }

    /// Why the last snapshot did not bring this replica up to date; nil if there was none, or once it has caught up.
    package var snapshotFailure: String? { currentTransfer.failure }

    /// Wakes the waiting callers after the state has advanced without delivering outcomes, as it does with a snapshot.
    func notifyStateReplaced() {
        clock.recordApplied(stateMachine.time)
        // The snapshot may include commands that callers are waiting for. They retry, and deduplication returns the
        // cached outcomes.
        proposals.retryAll()
        applied.advance(to: stateMachine.applied.index)
    }

    /// Waits until this replica has caught up, because a lagging replica would learn a proposal's outcome too late.
    func waitUntilCaughtUp(since started: Int64) async throws(HoldfastError) {
        if let end = catchingUpTo { try await waitUntilApplied(end, since: started) }
    }

    /// Waits until an index is applied, for as long as a proposal that began at `started` may take.
    func waitUntilApplied(_ end: UInt64, since started: Int64) async throws(HoldfastError) {
        let left = max(1, options.proposalMilliseconds - (clock.source.elapsedMilliseconds - started))
        let isApplied = try? await clock.source.run(within: left) { await self.applied.wait(for: end) }
        guard isApplied != true else { return }
        if let failure = stateMachine.failure { throw failure }
        throw HoldfastError(
            code: Task.isCancelled ? .cancelled : .logUnavailable,
            message:
                "This replica is still catching up: it has applied index \(stateMachine.applied.index) of \(end). "
                + "Nothing was proposed. Send the call to another replica, or retry later."
        )
    }
}
