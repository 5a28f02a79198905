internal import Holdfast
private import Logging
internal import Platform
internal import ReplayStore

// Whether another member would do this one's work better. A trouble that all members share is no reason to move
// clients or the leadership, so each judgement compares this member with the others' reports.

/// The result of the last comparison with the other members.
struct ReplicaCondition: Sendable {
    /// What is wrong with this member's disk, while another member's disk works.
    var diskFault: String?
    /// Since when another member has been ahead of this one without a break.
    var laggingSince: Int64?
}

extension Replica {
    /// How long a leader may lag behind another member before it gives up the leadership.
    private static let lagMillisecondsMax: Int64 = 5000
    /// How recently a slow disk must have been slow for its member to give way.
    ///
    /// This is well below the time for which the others remember their own slow operations. Otherwise, with equally
    /// slow disks, the member that forgets first would seem healthy.
    private static let recentMilliseconds: Int64 = 3000

    /// Whether another member is fit to take over this one's clients and the leadership.
    package var hasSubstitute: Bool { members.withLock { !$0.substitutes.isEmpty } }

    /// Whether another member has more entries on disk than this one has applied.
    package var isLagging: Bool {
        let applied = stateMachine.applied.index
        return members.withLock { $0.hasMember(beyond: applied) }
    }

    /// What is wrong with this member's disk, as a sentence; nil if nothing is, or if no other member is better off.
    package var diskFault: String? {
        let delay = stateMachine.store.disk.delay
        guard let diagnosis = delay.diagnosis, delay.calmMs < Self.recentMilliseconds, hasSubstitute else { return nil }
        return "The disk of replica '\(options.name)' \(diagnosis)."
    }

    /// Compares this member with the reports that were just read.
    func assessCondition() {
        // The engine of a plug may fix the leader, and then no other member could take over.
        guard case .log = source else { return }
        let (fault, isLagging, now) = (diskFault, isLagging, clock.source.elapsedMilliseconds)
        let before = condition.withLock { condition in
            condition.laggingSince = isLagging ? condition.laggingSince ?? now : nil
            return exchange(&condition.diskFault, with: fault)
        }
        guard let fault else { return }
        applied.interrupt()
        guard before == nil else { return }
        options.logger.error("The replica leaves its work to the others", metadata: ["holdfast.error": "\(fault)"])
    }

    /// Throws if this member's disk is full or faulty, because a caller would wait for entries that are not applied.
    func checkDisk() throws(HoldfastError) {
        try checkNotWaitingForSpace()
        guard let fault = condition.withLock({ $0.diskFault }) else { return }
        throw HoldfastError(code: .logUnavailable, message: "\(fault) Nothing was changed. Ask another replica.")
    }

    /// Throws `notLeader` if this member does not keep up with the log, and another one does.
    func checkProgress() throws(HoldfastError) {
        let (condition, now) = (condition.withLock { $0 }, clock.source.elapsedMilliseconds)
        if let fault = condition.diskFault { throw HoldfastError(code: .notLeader, message: fault) }
        guard now - (condition.laggingSince ?? now) >= Self.lagMillisecondsMax, hasSubstitute else { return }
        throw HoldfastError(code: .notLeader, message: "This replica lags behind the others.")
    }
}
