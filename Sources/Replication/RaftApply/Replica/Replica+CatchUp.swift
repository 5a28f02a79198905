internal import Holdfast
internal import HoldfastPlatform
private import HoldfastStoreTools
private import Logging
internal import ReplayStore

// A replica that is far behind the log installs a snapshot. It proposes nothing until it has caught up.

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

    /// The lag, in log indices, above which a replica installs a snapshot instead of applying the missing entries.
    ///
    /// At this lag, either way takes a few seconds.
    private static let replayLagMax: UInt64 = 1 << 16

    /// Installs the newest snapshot if this replica is empty or far behind it.
    ///
    /// This is only an optimisation: if the snapshot cannot be fetched, the replica falls back to replaying the log. If
    /// the log has been trimmed too far for that, `installRequiredSnapshot` runs next.
    func catchUpBySnapshot(
        _ log: any ReplicatedLog,
        _ transport: any SnapshotTransport
    ) async throws(HoldfastError) {
        let index = stateMachine.applied.index
        guard let newest = try await log.newestSnapshot(),
            newest.index > index, index == 0 || newest.index - index > Self.replayLagMax
        else { return }
        // If the next entries have been trimmed, this snapshot may be too old to continue from. Leave that case to
        // `installRequiredSnapshot`, which compares the snapshot's index with the trimmed one.
        var isTrimmed = false
        try await mappingLogErrors {
            for try await delivery in log.entries(after: index) {
                if case .compacted = delivery { isTrimmed = true }
                return
            }
        }
        guard !isTrimmed else { return }
        do throws(HoldfastError) {
            try await transferSnapshot(newest, beyond: index, from: transport)
        } catch {
            guard error.code == .logUnavailable else { throw error }
            options.logger.notice(
                "The newest snapshot cannot be fetched; the replica reads the log instead",
                metadata: ["holdfast.index": "\(newest.index)", "holdfast.error": "\(error)"]
            )
        }
    }

    /// Installs the newest snapshot, because the entries that this replica needs next have been trimmed.
    ///
    /// - Returns: False if there is no such snapshot yet, or it cannot be fetched.
    func installRequiredSnapshot(
        beyond index: UInt64,
        log: any ReplicatedLog,
        transport: (any SnapshotTransport)?
    ) async throws(HoldfastError) -> Bool {
        guard let transport else {
            throw HoldfastError(
                code: .needsSnapshot,
                message:
                    "The log has been trimmed through index \(index), but this replica has only applied index "
                    + "\(stateMachine.applied.index). It has no way to fetch a snapshot: give it a snapshot "
                    + "transport, or a copy of another member's directory."
            )
        }
        let newest = try await log.newestSnapshot()
        if let outdated = progress.withLock({ $0.transfer.index }) {
            recordTransferFailure(
                "The log was trimmed beyond the snapshot at index \(outdated) before the replica had fetched it and "
                    + "caught up. If this repeats, raise logRetainedBytes (--retain-bytes) on all replicas."
            )
        }
        do throws(HoldfastError) {
            try await transferSnapshot(newest, beyond: index, from: transport)
            return true
        } catch {
            progress.withLock { $0.missingSnapshot = newest?.index ?? 0 }
            guard error.isOutage else { throw error }
            // While the replica waits for a newer snapshot, the status keeps the error of the last transfer.
            let isWaiting = newest?.index ?? 0 < index
            if !Task.isCancelled, !isWaiting || snapshotFailure == nil { recordTransferFailure(error.message) }
            return false
        }
    }

    /// Records why a snapshot was of no use, for the status, and logs each new reason.
    private func recordTransferFailure(_ reason: String) {
        let before = progress.withLock { progress in
            progress.transfer.index = nil
            return exchange(&progress.transfer.failure, with: reason)
        }
        guard before != reason else { return }
        options.logger.warning("The replica cannot catch up by a snapshot", metadata: ["holdfast.error": "\(reason)"])
    }

    /// Fetches a snapshot and installs it.
    ///
    /// The download holds no lock. The installation holds `storeChanges`, so that it cannot overlap with applying
    /// entries.
    private func transferSnapshot(
        _ newest: SnapshotManifest?,
        beyond index: UInt64,
        from transport: any SnapshotTransport
    ) async throws(HoldfastError) {
        guard let manifest = newest, manifest.index >= index else {
            throw HoldfastError(
                code: .logUnavailable,
                message:
                    "The log has been trimmed through index \(index), and no published snapshot reaches that index. "
                    + "This replica is waiting for the leader to publish one."
            )
        }
        // From here on, the reports ask the leader to keep the entries after the snapshot.
        let loggedIndex = progress.withLock { progress in
            progress.catchUpIndex = max(progress.catchUpIndex ?? 0, manifest.index)
            progress.transfer.index = manifest.index
            return exchange(&progress.transfer.loggedIndex, with: manifest.index)
        }
        if loggedIndex != manifest.index {
            options.logger.notice("Fetching a snapshot", metadata: ["holdfast.index": "\(manifest.index)"])
        }
        do throws(HoldfastError) {
            try await fetchAndInstall(manifest, from: transport)
        } catch {
            progress.withLock { $0.transfer.index = nil }
            throw error
        }
    }

    private func fetchAndInstall(_ manifest: SnapshotManifest, from transport: any SnapshotTransport)
        async throws(HoldfastError)
    {
        let scratch = try stateMachine.makeScratchDirectory()
        defer { scratch.remove() }
        try await transport.fetch(manifest, to: scratch.path + "/snapshot")
        // The log has grown during the download, and the replica is up to date only once it has those entries too.
        if let present = try? await engine.barrier() { progress.withLock { $0.catchUpIndex = present } }
        guard (try? await storeChanges.acquire()) != nil else { return }
        defer { storeChanges.release() }
        do throws(HoldfastError) {
            _ = try await stateMachine.install(manifest) { (copy) throws(HoldfastError) in
                // The fetched file is not needed afterwards, and the disk may have no room for a copy.
                try StoreSnapshot.move(scratch.path + "/snapshot", to: copy)
            }
        } catch {
            // The fetched file is invalid, and the state is unchanged. Try again: the next file may be valid.
            guard error.code == .damaged else { throw error }
            throw HoldfastError(code: .logUnavailable, message: error.message)
        }
        progress.withLock { $0.missingSnapshot = nil }
        endWaitingForSpace()
        notifyStateReplaced()
    }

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
