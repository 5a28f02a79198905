internal import Holdfast
private import Logging
internal import Platform
internal import ReplayStore
private import StoreTools

// A replica that is far behind the log takes a snapshot. It proposes nothing until it has caught up.

extension Replica {
    /// Whether this replica has applied everything that was in the log when the replica connected to it.
    var isUpToDate: Bool { missingSnapshot == nil && end.withLock { $0 } != nil && catchingUpTo == nil }

    /// If a replica is more indices behind than this, it takes a snapshot; both ways take some seconds at this
    /// distance.
    private static let readEntriesMax: UInt64 = 1 << 16

    /// Takes the newest snapshot if this replica is empty, or far behind it.
    ///
    /// If the snapshot cannot be fetched, the replica reads the log. If the log has deleted the entries, the replica
    /// needs a snapshot after all.
    func catchUpBySnapshot(
        _ log: any ReplicatedLog,
        _ transport: any SnapshotTransport
    ) async throws(HoldfastError) {
        let index = stateMachine.applied.index
        guard let newest = try await log.newestSnapshot(),
            newest.index > index, index == 0 || newest.index - index > Self.readEntriesMax
        else { return }
        do throws(HoldfastError) {
            try await take(newest, beyond: index, from: transport)
        } catch {
            guard error.code == .logUnavailable else { throw error }
            options.logger.notice(
                "The newest snapshot cannot be fetched; the replica reads the log instead",
                metadata: ["holdfast.index": "\(newest.index)", "holdfast.error": "\(error)"]
            )
        }
    }

    /// Takes the newest snapshot, because the log has deleted the next entries.
    func takeSnapshot(
        beyond index: UInt64,
        _ log: any ReplicatedLog,
        _ transport: (any SnapshotTransport)?
    ) async throws(HoldfastError) {
        guard let transport else {
            throw HoldfastError(
                code: .needsSnapshot,
                message:
                    "The log has forgotten everything up to index \(index), and this replica has applied "
                    + "\(stateMachine.applied.index). It has no way to fetch a snapshot: give it a transport, or a copy of "
                    + "another member's directory."
            )
        }
        let newest = try await log.newestSnapshot()
        do throws(HoldfastError) {
            try await take(newest, beyond: index, from: transport)
        } catch {
            missing.withLock { $0 = newest?.index ?? 0 }
            throw error
        }
    }

    /// Fetches a snapshot, and replaces the state with it.
    private func take(
        _ newest: SnapshotManifest?,
        beyond index: UInt64,
        from transport: any SnapshotTransport
    ) async throws(HoldfastError) {
        guard let manifest = newest, manifest.index >= index else {
            throw HoldfastError(
                code: .logUnavailable,
                message:
                    "The log has forgotten everything up to index \(index), and no snapshot was published that reaches "
                    + "it. This replica asks the leading member for one, and waits."
            )
        }
        options.logger.notice("Fetching a snapshot", metadata: ["holdfast.index": "\(manifest.index)"])
        let scratch = try stateMachine.directory.makeScratch("fetched")
        defer { try? FileSystem.removeTree(scratch) }
        try await transport.fetch(manifest, to: scratch + "/snapshot")
        guard (try? await storeChanges.take()) != nil else { return }
        defer { storeChanges.give() }
        do throws(HoldfastError) {
            _ = try await stateMachine.install(manifest) { (copy) throws(HoldfastError) in
                // The fetched file is not needed afterwards, and the disk may have no room for a copy.
                try StoreSnapshot.move(scratch + "/snapshot", to: copy)
            }
        } catch {
            // The fetched file is invalid, and the state is unchanged. Try again: the next file may be valid.
            guard error.code == .damaged else { throw error }
            throw HoldfastError(code: .logUnavailable, message: error.message)
        }
        missing.withLock { $0 = nil }
        endWaitingForSpace()
        hasNewState()
    }

    /// Tells the callers that the state has advanced without delivering outcomes, as by a snapshot.
    func hasNewState() {
        clock.applied(stateMachine.time)
        // Callers may wait for commands that the snapshot includes. They propose them again and get the stored
        // outcomes.
        proposals.askAgain()
        applied.reach(stateMachine.applied.index)
    }

    /// Waits until this replica has caught up with the log: before that, it would learn the outcome of a proposal too
    /// late.
    func waitForPresent(since started: Int64) async throws(HoldfastError) {
        guard let end = catchingUpTo else { return }
        let left = max(1, options.proposalMilliseconds - (clock.source.elapsedMilliseconds - started))
        let (applied, source) = (applied, clock.source)
        let isThere = await withTaskGroup(of: Bool.self) { group in
            group.addTask { await applied.wait(for: end) }
            group.addTask {
                // The group cancels this sleep once the index is applied.
                try? await source.sleep(milliseconds: left)
                return false
            }
            defer { group.cancelAll() }
            return await group.next() ?? false
        }
        guard !isThere else { return }
        if let failure = stateMachine.failure { throw failure }
        throw HoldfastError(
            code: Task.isCancelled ? .cancelled : .logUnavailable,
            message:
                "This replica has applied index \(stateMachine.applied.index) of \(end), and catches up. Nothing was "
                + "proposed: ask another member, or call again."
        )
    }
}
