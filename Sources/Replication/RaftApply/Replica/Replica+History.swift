internal import Holdfast
private import Logging
internal import Platform
internal import ReplayStore

// A replica verifies that the log still has what it has applied. One that was down cannot know what the log has lost
// meanwhile, so a replica that finds a loss says so in its last report, and that report stops all others.

extension Replica {
    /// Throws `logWentBack` if this is another log, or if the log has lost commands of this or another replica.
    func checkIdentity(of log: any ReplicatedLog) async throws(HoldfastError) {
        // Read the applied index first, because more entries may be applied while the request is in flight.
        let index = stateMachine.applied.index
        let identity = try await log.identity()
        guard identity.cluster == stateMachine.cluster else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The log has the identity \(identity.cluster.hex), but this replica belongs to the log "
                    + "\(stateMachine.cluster.hex): the log was recreated. Nothing was applied. Point the replica "
                    + "to its own log, or start it with a new directory."
            )
        }
        guard identity.lastIndex >= index else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The log ends at index \(identity.lastIndex), but this replica has applied index \(index): the "
                    + "engine was restored from an older state, and has lost commands that were acknowledged. "
                    + "Nothing was changed. Keep this replica's directory: it has commands that the log has lost."
            )
        }
        try await checkReports(try await log.members(), log)
        // Use the read index (`barrier`) as the target for catching up. The log's last index may belong to an internal
        // entry of the engine, which this replica would never apply.
        let present = try await log.barrier()
        progress.withLock { $0.end = present }
    }

    /// Verifies that the log still has the same entry at this replica's applied index.
    ///
    /// A missing or different entry means that the log was restored from an older state and has grown since. The check
    /// is skipped if the entry has been trimmed.
    func checkLast(_ log: any ReplicatedLog) async throws {
        let index = stateMachine.applied.index
        guard index > 0 else { return }
        for try await delivery in log.entries(after: index - 1) {
            guard case .entries(let entries) = delivery else { return }
            guard let entry = entries.first(where: { $0.index >= index }) else { continue }
            guard entry.index == index else {
                throw HoldfastError(
                    code: .logWentBack,
                    message:
                        "This replica has applied a command at index \(index), but the log has none there: the engine "
                        + "was restored from an older state, and has accepted new writes since. Nothing was "
                        + "changed. Keep this replica's directory: it has commands that the log has lost."
                )
            }
            // Applying the last entry again changes nothing, but throws `logConflict` if its command differs from the
            // one that was applied at this index.
            _ = try await storeChanges.with { try await stateMachine.apply([entry]) }
            return
        }
    }

    /// Throws `logWentBack` if a member has reported that the log has lost commands.
    func checkReports(_ reports: [MemberReport], _ log: any ReplicatedLog) async throws(HoldfastError) {
        guard reports.contains(where: { $0.health?.hasLostCommands == true }) else { return }
        // This replica may have even more of the lost commands, and must then report that itself.
        try await reading { try await self.checkLast(log) }
        guard !Task.isCancelled else { return }
        progress.withLock { $0.isStoppedByReport = true }
        let witnesses = reports.filter { $0.health?.hasLostCommands == true }
            .map { "'\($0.member)' (applied index \($0.syncedIndex))" }
        throw HoldfastError(
            code: .logWentBack,
            message:
                "The engine was restored from an older state, and has lost commands that were acknowledged. These "
                + "replicas still have them: \(witnesses.joined(separator: ", ")). Keep the directories of all "
                + "replicas, and follow 'etcd has lost data' in the runbook."
        )
    }

    /// Tells the other members if this replica has stopped because the log lacks commands that it has applied.
    func reportLoss(after failure: HoldfastError) async {
        guard case .log(let log, _) = source, [.logWentBack, .logConflict].contains(failure.code),
            !progress.withLock({ $0.isStoppedByReport })
        else { return }
        do throws(HoldfastError) {
            // A replica that was given the wrong log must not stop the members of that log.
            guard try await log.identity().cluster == stateMachine.cluster else { return }
            var last = report(StoreStatus(synced: stateMachine.applied.index))
            last.health?.hasLostCommands = true
            try await log.report(last)
        } catch {
            options.logger.error(
                "The other replicas cannot be told that the log has lost commands; stop them",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }
}
