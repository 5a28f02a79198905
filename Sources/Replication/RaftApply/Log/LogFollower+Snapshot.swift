internal import HoldfastCore
internal import HoldfastPlatform
private import HoldfastStoreTools
private import Logging
internal import ReplayStore

// A replica that is far behind the log installs a snapshot.

extension LogFollower {
    /// The lag, in log indices, above which a replica installs a snapshot instead of applying the missing entries.
    ///
    /// At this lag, either way takes a few seconds.
    private static let replayLagMax: UInt64 = 1 << 16

    /// Installs the newest snapshot if this replica is empty or far behind it.
    ///
    /// This is only an optimisation: if the snapshot cannot be fetched, the replica falls back to replaying the log. If
    /// the log has been trimmed too far for that, `installRequiredSnapshot` runs next.
    func catchUpBySnapshot(from transport: any SnapshotTransport) async throws(HoldfastError) {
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
    func installRequiredSnapshot(beyond index: UInt64) async throws(HoldfastError) -> Bool {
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
        if let outdated = replica.progress.withLock({ $0.transfer.index }) {
            recordTransferFailure(
                "The log was trimmed beyond the snapshot at index \(outdated) before the replica had fetched it and "
                    + "caught up. If this repeats, raise logRetainedBytes (--retain-bytes) on all replicas."
            )
        }
        do throws(HoldfastError) {
            try await transferSnapshot(newest, beyond: index, from: transport)
            return true
        } catch {
            replica.progress.withLock { $0.missingSnapshot = newest?.index ?? 0 }
            guard error.isOutage else { throw error }
            // While the replica waits for a newer snapshot, the status keeps the error of the last transfer.
            let isWaiting = newest?.index ?? 0 < index
            if !Task.isCancelled, !isWaiting || replica.snapshotFailure == nil { recordTransferFailure(error.message) }
            return false
        }
    }

    /// Records why a snapshot was of no use, for the status, and logs each new reason.
    private func recordTransferFailure(_ reason: String) {
        let before = replica.progress.withLock { progress in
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
        let loggedIndex = replica.progress.withLock { progress in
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
            replica.progress.withLock { $0.transfer.index = nil }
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
        if let present = try? await log.barrier() { replica.progress.withLock { $0.catchUpIndex = present } }
        guard (try? await state.storeChanges.acquire()) != nil else { return }
        defer { state.storeChanges.release() }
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
        replica.progress.withLock { $0.missingSnapshot = nil }
        replica.endWaitingForSpace()
        replica.notifyStateReplaced()
    }
}
