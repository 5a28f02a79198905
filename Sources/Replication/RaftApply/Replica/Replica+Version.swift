internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
public import ReplayStore

// How the log's command version rises, in two steps:
//
// 1. A member raises it to `versionMin` before it uses a session, so it never proposes under earlier rules. Only a
//    rollback lowers the version, and that ends all sessions.
// 2. The leader raises it to `versionMax` once every known member supports that.
//
// A member that does not know a version stops before the raise, with its store intact. Overlooking a member can
// therefore cost availability, but cannot give a wrong result.

extension Replica {
    /// Whether the log's version is below the oldest in which this member proposes.
    var hasOldVersion: Bool { stateMachine.version < FailoverCommand.versionMin }

    /// Opens a session, and raises an old version in it; returns the session and its next sequence number.
    func openSessionRaisingVersion(ofLeader isOfLeader: Bool) async throws(HoldfastError) -> (SessionID, UInt64) {
        if hasOldVersion { try await catchUp() }
        if hasOldVersion, stateMachine.machine != nil {
            try await listenForMembers()
            if let versionRefusal { throw versionRefusal }
        }
        let session = try await openSession(ofLeader: isOfLeader)
        guard hasOldVersion else { return (session, 1) }
        let id = ProposalID(session: session, sequence: 1)
        let outcome = try await propose(.raiseVersion(FailoverCommand.versionMin), as: id, respondedBelow: 1).outcome
        if case .refused(let error) = outcome { throw error }
        return (session, 2)
    }

    /// Set while this member only follows the log, because its first command would stop members of a deployment.
    package var versionRefusal: HoldfastError? {
        guard hasOldVersion, stateMachine.machine != nil else { return nil }
        let older = condition.withLock { $0.table.runningMembers(below: FailoverCommand.versionMin) }
        guard !older.isEmpty else { return nil }
        return HoldfastError(
            code: .logUnavailable,
            message:
                "A release before 2.0.0 runs on \(older.joined(separator: ", ")), so this member only follows the "
                + "log. Nothing was changed. Upgrade or stop those members."
        )
    }

    /// The other members that keep the leader from raising the version, whether they run or not.
    private var awaitedMembers: [String] {
        guard stateMachine.version < FailoverCommand.versionMax else { return [] }
        let reports = condition.withLock { $0.table.others }.map(\.report)
        return (reports.filter { $0.version ?? 0 < FailoverCommand.versionMax }.map(\.member) + unheardMembers).sorted()
    }

    /// Names the members for which the upgrade waits; nil if there are none.
    package var upgradeNotice: String? {
        let names = awaitedMembers.joined(separator: ", ")
        return names.isEmpty ? nil : "the upgrade is complete once this release runs on \(names)"
    }

    /// Raises the version as the leader, if no member is known to need the present one.
    func raiseVersionIfDue(_ session: ReplicaSession) async {
        guard stateMachine.version < FailoverCommand.versionMax,
            condition.withLock({ $0.table.hasListenedForOthers }), awaitedMembers.isEmpty
        else { return }
        do throws(HoldfastError) {
            try await raiseVersion(to: FailoverCommand.versionMax, in: session)
        } catch {
            // The next round tries again. The leader's other work must go on meanwhile, because it may free the log.
            options.logger.debug("Could not raise the command version", metadata: ["holdfast.error": "\(error)"])
        }
    }

    /// Gives a deployment that is about to be created the newest version that all reporting members support.
    func raiseVersionIfUnconfigured(_ session: ReplicaSession) async throws(HoldfastError) {
        guard stateMachine.machine == nil else { return }
        // The deployment may already exist in entries that this replica has not applied yet.
        try await wait(for: .linearizable)
        guard stateMachine.machine == nil else { return }
        let others = try await engine.members().filter { $0.member != options.name }
        try await raiseVersion(to: others.compactMap(\.version).reduce(FailoverCommand.versionMax, min), in: session)
    }

    fileprivate func raiseVersion(to version: UInt32, in session: ReplicaSession) async throws(HoldfastError) {
        try await session.openIfNeeded()
        guard stateMachine.version < version else { return }
        _ = try await session.execute(.raiseVersion(version))
        options.logger.info("The log has a new command version", metadata: ["holdfast.version": "\(version)"])
    }

    /// Applies what the log has committed so far, within the time that a proposal may take.
    fileprivate func catchUp() async throws(HoldfastError) {
        let started = clock.source.elapsedMilliseconds
        try await waitUntilApplied(try await engine.barrier(), since: started)
    }

    /// Reads the reports until every running member must be among them, or until `count` members are seen to run.
    @discardableResult
    fileprivate func listenForMembers(expecting count: Int? = nil) async throws(HoldfastError) -> MemberTable {
        let listening = options.reportMillisecondsMax + 2 * options.maintenanceMilliseconds
        let end = clock.source.elapsedMilliseconds + listening + options.proposalMilliseconds
        while true {
            let table = try await readMembers()
            // A log stores the last report of each member, but a plug has only those since its last snapshot.
            if table.hasHeardRunningMembers || count.map({ table.reportingCount >= $0 }) ?? !isPlug { return table }
            guard clock.source.elapsedMilliseconds < end else {
                throw HoldfastError(
                    code: .logUnavailable,
                    message: "This member cannot tell yet which other members run. Nothing was changed. Retry later."
                )
            }
            guard (try? await clock.source.sleep(milliseconds: 100)) != nil else { throw .notProposed }
        }
    }
}

extension ReplicatedController {
    /// Completes an upgrade without waiting for the members that are absent.
    ///
    /// You need this only while a member of an earlier release stays down, because the leader completes an upgrade by
    /// itself once all members run this release. ``health()`` names the members that it waits for. If one of them
    /// returns, it stops with `unknownCommand`, and continues once it is upgraded. The call is idempotent, and cannot
    /// be undone.
    ///
    /// - Parameter members: If given, the call fails unless at least this many members are running.
    /// - Throws: `HoldfastError`, with `illegalTransition` if a member of an earlier release has reported in the last
    ///   ten seconds or too few members run, `invalidConfiguration` if `members` is less than 1, or an error of the
    ///   proposal.
    public func raiseVersion(members: Int? = nil) async throws(HoldfastError) {
        guard members ?? 1 >= 1 else { throw .invalid(field: "members", "A cluster has at least one member.") }
        try await replica.catchUp()
        guard members != nil || replica.stateMachine.version < FailoverCommand.versionMax else { return }
        let table = try await replica.listenForMembers(expecting: members)
        let older = table.runningMembers(below: FailoverCommand.versionMax)
        if replica.stateMachine.version < FailoverCommand.versionMax, !older.isEmpty {
            throw Self.incompleteUpgradeError(
                "an earlier release runs on \(older.joined(separator: ", ")). Nothing was changed. Upgrade those "
                    + "members, or stop them and repeat this after ten seconds."
            )
        }
        if let members, table.reportingCount < members {
            throw Self.incompleteUpgradeError(
                "only \(table.reportingCount) of \(members) members are running. Nothing was changed. Start the "
                    + "others, or repeat this without the number of members."
            )
        }
        try await replica.raiseVersion(to: FailoverCommand.versionMax, in: session)
    }

    private static func incompleteUpgradeError(_ reason: String) -> HoldfastError {
        var error = HoldfastError(code: .illegalTransition, message: "The version cannot be raised: \(reason)")
        error.attempted = "raiseVersion"
        return error
    }
}
