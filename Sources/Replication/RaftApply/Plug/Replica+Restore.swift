internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Installs the snapshots that a callback-based engine delivers, including those that roll the cluster back.

extension Replica {
    /// Installs a snapshot file unless it is outdated; the apply loop must be paused.
    func restore(from path: String, deliveredBy engine: PluggedEngine) async throws(HoldfastError) {
        let file = try SnapshotFile(of: path)
        guard file.manifest.member != options.name || !stateMachine.directory.hasDiverged(file.store) else {
            throw HoldfastError(
                code: .needsSnapshot,
                message:
                    "This member wrote the snapshot '\(path)' from a state that was later found to be wrong. "
                    + "Nothing was changed. \(HoldfastError.wipeAdvice)"
            )
        }
        let before = stateMachine.holder
        // An engine restores its last snapshot at each start, before it delivers an entry.
        let isRunning = engine.applier.queue.lastIndex > 0
        let isInstalled = try await stateMachine.install(file.manifest, overNewer: file.isRollback) {
            (copy) throws(HoldfastError) in try file.copyStore(from: path, to: copy)
        }
        guard isInstalled else {
            let delivered = engine.applier.lastDeliveredCommand
            if file.manifest.index < min(delivered, stateMachine.holder.published.lastChangeIndex) {
                engine.applier.mayHaveIgnoredRestore.withLock { $0 = true }
                recordIgnored(file.manifest)
            }
            // The snapshot has no new command, but the engine will not deliver the other entries that it covers.
            let covered = max(file.manifest.index, file.processedIndex ?? 0)
            guard covered > stateMachine.holder.durableIndex.withLock({ $0 }) else { return }
            try await stateMachine.holder.recordProcessed(through: covered, in: stateMachine.store)
            _ = try await stateMachine.sync()
            return
        }
        // A member that has missed a rollback learns of it from a later snapshot.
        if stateMachine.holder.rolledBackAt != before.rolledBackAt || file.isRollback && isRunning {
            abandonHistory()
            logRollback(replacing: before)
        }
        // A rollback marks the regions, so the record has served its purpose.
        if file.isRollback || stateMachine.holder.rolledBackAt != before.rolledBackAt {
            stateMachine.directory.clearIgnoredRestore()
        }
        engine.snapshotInstalled(through: stateMachine.applied.index)
        notifyStateReplaced()
    }

    /// How many rollbacks this replica has installed since it was created; each one ends all sessions.
    var rollbacks: Int { progress.withLock { $0.rollbacks } }

    /// Ends the work that is based on the state before a rollback.
    private func abandonHistory() {
        duties.withLock { $0.work }?.cancel()
        progress.withLock { $0.rollbacks += 1 }
        leases.restartWait()
    }

    /// Whether the application has gone back to a snapshot that this member has ignored, and no rollback has followed.
    package var hasIgnoredRestore: Bool {
        guard case .callbacks(let engine) = source, engine.applier.mayHaveIgnoredRestore.withLock({ $0 }) else {
            return false
        }
        return FailoverStateMachine.hasIgnoredRestore(at: stateMachine.directory.path)
    }

    /// Marks the secondaries after each ignored restore, until the task is cancelled.
    ///
    /// They keep the writes that the application has undone, so none of them may take over.
    func markAfterIgnoredRestores() async {
        guard case .callbacks(let engine) = source else { return }
        let session = ReplicaSession(self)
        while (try? await clock.source.coarse.sleep(milliseconds: options.maintenanceMilliseconds)) != nil {
            guard engine.applier.mayHaveIgnoredRestore.withLock({ $0 }), stateMachine.directory.hasPendingMarks,
                let machine = stateMachine.machine
            else { continue }
            do throws(HoldfastError) {
                for region in machine.configuration.regions where region != machine.actingPrimary {
                    _ = try await session.execute(.markResync(region))
                }
            } catch {
                // A write-ahead log refuses marks, because it compares the databases itself.
                guard error.code == .illegalTransition else { continue }
            }
            stateMachine.directory.clearPendingMarks()
        }
    }

    private func recordIgnored(_ manifest: SnapshotManifest) {
        stateMachine.directory.markIgnoredRestore(of: manifest.index, applied: stateMachine.applied.index)
        options.logger.warning(
            "An older snapshot was ignored, so the secondaries need a resync; roll back with copyForRollback",
            metadata: ["holdfast.index": "\(manifest.index)", "holdfast.applied": "\(stateMachine.applied.index)"]
        )
    }

    private func logRollback(replacing before: ReplicaHolder) {
        guard let old = before.published.machine, let new = stateMachine.machine else { return }
        let metadata: Logger.Metadata = [
            "holdfast.epoch": "\(new.epoch)", "holdfast.primary": "\(new.actingPrimary)",
            "holdfast.formerEpoch": "\(old.epoch)", "holdfast.formerPrimary": "\(old.actingPrimary)",
        ]
        options.logger.notice("The replica was rolled back to a snapshot", metadata: metadata)
        guard new.epoch < old.epoch || new.epoch == old.epoch && new.actingPrimary != old.actingPrimary else { return }
        options.logger.error(
            """
            The rollback has taken the epoch back, so a former primary may write again; stop the writers, take a \
            snapshot, and roll back to it with the former epoch plus one as epochSeen
            """,
            metadata: metadata
        )
    }
}
