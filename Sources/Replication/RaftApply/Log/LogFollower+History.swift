internal import HoldfastBytes
internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import ReplayFormat
internal import ReplayStore

// A replica verifies that the log still has what it has applied. One that was down cannot know what the log has lost
// meanwhile, so a replica that finds a loss says so in its last report, and that report stops all others.

/// A reason why a replica must not follow a log.
private struct HistoryFault {
    enum Kind {
        case otherLog
        /// The log lacks commands that this replica has applied.
        case loss
        /// A member's report says that the log has lost commands.
        case reportedLoss
        /// Nothing shows whether the log has lost commands.
        case unknown
    }

    let kind: Kind
    let error: HoldfastError

    init(_ kind: Kind, code: HoldfastError.Code = .logWentBack, _ message: String) {
        self.kind = kind
        error = HoldfastError(code: code, message: message)
    }

    static func loss(code: HoldfastError.Code = .logWentBack, _ evidence: String) -> Self {
        Self(
            .loss,
            code: code,
            "\(evidence): the engine was restored from an older state, and has lost commands that were acknowledged. "
                + "Nothing was changed. Keep this replica's directory, which has them, and follow 'etcd has lost "
                + "data' in the runbook."
        )
    }
}

extension MemberReport {
    fileprivate var reportsLoss: Bool { health?.hasLostCommands == true }
}

extension LogFollower {
    /// Throws `logWentBack` or `logConflict` if this is another log, or if it has lost commands of any replica.
    ///
    /// One response can be stale or misrouted, whereas a real fault persists. A fault therefore counts only if a
    /// second check, which reads everything again, finds it too. Otherwise the error is `logUnavailable`.
    func checkHistory() async throws(HoldfastError) {
        guard let suspected = try await findFault() else { return }
        guard let fault = try await findFault(), fault.kind == suspected.kind, !Task.isCancelled else {
            throw Self.unconfirmedLossError(suspected.error)
        }
        if fault.kind == .loss { replica.progress.withLock { $0.hasConfirmedLoss = true } }
        throw fault.error
    }

    /// Checks the history again if a member has reported that the log has lost commands.
    func checkReports(_ reports: [MemberReport]) async throws(HoldfastError) {
        if reports.contains(where: \.reportsLoss) { try await checkHistory() }
    }

    /// Checks the history if the log's report of this member is not its last one, before the next replaces that evidence.
    func checkOwnReport() async throws(HoldfastError) {
        guard let last = lastReport else { return }
        if try await ownReport().map(last.isAhead(of:)) ?? true { try await checkHistory() }
    }

    private func ownReport() async throws(HoldfastError) -> MemberReport? {
        try await log.members().first { $0.member == options.name }
    }

    /// Turns a sign of a loss into an outage, after which the replica checks the history again.
    static func unconfirmedLossError(_ error: HoldfastError) -> HoldfastError {
        HoldfastError(
            code: .logUnavailable,
            message:
                "The log seemed to have lost entries, but a second check did not confirm that, so the replica reads it "
                + "again. No action is needed unless the replica stops. The first report was: \(error.message)"
        )
    }

    private func findFault() async throws(HoldfastError) -> HistoryFault? {
        // Read the applied index first, because more entries may be applied while the request is in flight.
        let index = stateMachine.applied.index
        let identity = try await log.identity()
        guard identity.cluster == stateMachine.cluster else {
            return HistoryFault(
                .otherLog,
                "The log has the identity \(identity.cluster.hex), but this replica belongs to the log "
                    + "\(stateMachine.cluster.hex): the log was recreated. Nothing was applied. Point the replica to "
                    + "its own log. If that is gone, keep the directory, and follow 'etcd has lost data' in the "
                    + "runbook."
            )
        }
        guard identity.lastIndex >= index else {
            return .loss("The log ends at index \(identity.lastIndex), but this replica has applied index \(index)")
        }
        let witnesses = try await log.members().filter(\.reportsLoss)
            .map { "'\($0.member)' (applied index \($0.syncedIndex))" }
        guard witnesses.isEmpty else {
            // This replica may have even more of the lost commands, and must then report that itself.
            if let fault = try await findFaultAtAppliedIndex() { return fault }
            return HistoryFault(
                .reportedLoss,
                "A replica has reported that the log has lost commands that were acknowledged. These replicas still "
                    + "have them: \(witnesses.joined(separator: ", ")). Keep the directories of all replicas, and "
                    + "follow 'etcd has lost data' in the runbook, which also says how to clear a wrong report."
            )
        }
        // Use the read index (`barrier`) as the target for catching up. The log's last index may belong to an internal
        // entry of the engine, which this replica would never apply.
        let present = try await log.barrier()
        replica.progress.withLock { $0.catchUpIndex = present }
        return try await findFaultAtAppliedIndex()
    }

    /// Verifies that the log still has the same entry at this replica's applied index.
    ///
    /// A missing or different entry means that the log was restored from an older state and has grown since.
    private func findFaultAtAppliedIndex() async throws(HoldfastError) -> HistoryFault? {
        let last = stateMachine.holder.published.applied
        guard last.index > 0 else { return nil }
        var (entry, trimmed): (LogEntry?, UInt64?)
        try await mappingLogErrors {
            for try await delivery in log.entries(after: last.index - 1) {
                switch delivery {
                case .entries(let entries): entry = entries.first { $0.index >= last.index }
                case .compacted(let index): trimmed = index
                }
                if entry != nil || trimmed != nil { return }
            }
        }
        if let trimmed { return try await findFaultInOwnReport(needsSnapshot: trimmed > last.index) }
        return entry.flatMap { Self.fault(of: $0, inPlaceOf: last) }
    }

    /// Compares the log's report of this member with its last one, because the last applied entry has been trimmed.
    private func findFaultInOwnReport(needsSnapshot: Bool) async throws(HoldfastError) -> HistoryFault? {
        // Read this first, because another report may be accepted while the request is in flight.
        guard let last = lastReport else { return nil }
        guard let report = try await ownReport() else {
            guard needsSnapshot, last.syncedIndex > 0 else { return nil }
            return HistoryFault(
                .unknown,
                "The log has neither the entries nor the last report of this replica, so a snapshot could replace commands "
                    + "that the log has lost. Nothing was changed. If the replica was removed, start it with an empty "
                    + "directory. Otherwise keep the directory, and follow 'etcd has lost data' in the runbook."
            )
        }
        guard last.isAhead(of: report) || report.reportsLoss else { return nil }
        return .loss("This replica has reported index \(last.syncedIndex), but the log has lost that report")
    }

    /// Throws `logUnavailable` unless `entry` is the one that was applied last, so that the history is checked again.
    func checkIsLastApplied(_ entry: LogEntry) throws(HoldfastError) {
        guard let fault = Self.fault(of: entry, inPlaceOf: stateMachine.holder.published.applied) else { return }
        throw Self.unconfirmedLossError(fault.error)
    }

    private static func fault(of entry: LogEntry, inPlaceOf last: RaftRows.Applied) -> HistoryFault? {
        let index = last.index
        guard entry.index == index else {
            return .loss("This replica has applied a command at index \(index), but the log has none there")
        }
        guard XXH3.hash128(entry.command.span) == last.command else {
            return .loss(
                code: .logConflict,
                "The log's command at index \(index) differs from the one that this replica has applied"
            )
        }
        return nil
    }

    /// Tells the other members if this replica has confirmed that the log lacks commands that it has applied.
    func reportConfirmedLoss() async {
        guard replica.progress.withLock({ $0.hasConfirmedLoss }) else { return }
        do throws(HoldfastError) {
            var last = replica.makeReport(StoreStatus(synced: stateMachine.applied.index))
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
