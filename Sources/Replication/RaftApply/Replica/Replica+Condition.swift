internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import ReplayStore

// Decides whether this member is stalled, and whether another member would do its work better. The one measure for both
// is the age of a member's oldest unfinished work. If all members are equally slow, moving clients or the leadership
// would not help, so a member gives way only to one that is clearly faster.

/// What this member knows about its own progress and that of the others.
///
/// The fields share one lock, because `backlog` and the faults are derived from `table`.
struct ReplicaCondition: Sendable {
    var table: MemberTable
    /// When this member last published its report, on its steady clock; nil before the first one.
    var reportedAt: Int64?
    /// When this member was created, on the same clock.
    let startedAt: Int64
    /// How many appends and proposals that take a timestamp from the log's clock have begun, and how many have ended.
    ///
    /// A single-member plug checks these counts and advances its clock under this lock, so that no such call can begin
    /// in between.
    var datedCalls = (begun: 0, ended: 0)
    /// The indices that other members have reached and this one has not, each with the time when it learned of that.
    ///
    /// Both the indices and the times increase.
    fileprivate var backlog: [(index: UInt64, since: Int64)] = []
    /// Why this member leaves its work to the others, as of the last assessment; nil if it does not.
    fileprivate var fault: (message: String, isOfDisk: Bool)?

    /// Limits the memory of a member that stays behind.
    ///
    /// Ten minutes of reports are far more than a stall needs.
    private static let backlogMax = 600

    init(_ options: ReplicaOptions, at now: Int64) {
        table = MemberTable(options)
        startedAt = now
    }

    /// Counts the entries that the members in `table` have, and this one lacks, as unfinished work.
    mutating func recordBacklog(applied: UInt64, now: Int64) {
        let furthest = table.furthestIndex
        guard furthest > max(applied, backlog.last?.index ?? 0), backlog.count < Self.backlogMax else { return }
        backlog.append((furthest, now))
    }
}

extension Replica {
    /// How often the condition is assessed, which also keeps the steady clocks running.
    private static let assessmentMilliseconds: Int64 = 500
    /// A member gives way to another slow one only if its own work is this old, and three times as old as the other's.
    ///
    /// The ages of equally slow members differ a lot, because some work waits for several operations in a row.
    private static let hungMilliseconds: Int64 = 20_000
    /// A slow disk counts only until this long after its last slow operation.
    ///
    /// The members report their slow operations for much longer. Otherwise, after all disks have recovered, the member
    /// that forgets them first would seem to be the only healthy one.
    private static let recentMilliseconds: Int64 = 3000

    /// For how long this member has lacked entries that another member has.
    private var lagMilliseconds: Int64 {
        let (applied, now) = (stateMachine.applied.index, clock.steadyMilliseconds)
        return condition.withLock { condition in
            condition.backlog.removeAll { $0.index <= applied }
            return now - (condition.backlog.first?.since ?? now)
        }
    }

    /// This member's clock and unfinished work, as it reports them.
    var health: MemberHealth {
        let disk = stateMachine.store.disk.delay
        return MemberHealth(
            wallMs: clock.source.wallMilliseconds,
            pendingMs: max(disk.pendingMs, lagMilliseconds),
            disk: disk
        )
    }

    /// Whether another member that is not stalled could take over this one's clients and the leadership.
    package var hasSubstitute: Bool { hasSubstitute(fasterThan: DiskDelay.faultMilliseconds) }

    private func hasSubstitute(fasterThan milliseconds: Int64) -> Bool {
        condition.withLock { !$0.table.substitutes(fasterThan: milliseconds).isEmpty }
    }

    /// Why this member should leave its work to another one, as a sentence; nil if it is as fit as any.
    package var fault: (message: String, isOfDisk: Bool)? {
        let health = health
        let diagnosis = health.disk.calmMs < Self.recentMilliseconds ? health.disk.diagnosis : nil
        let pending = health.pendingMs ?? 0
        let othersDelayMax = pending >= Self.hungMilliseconds ? pending / 3 : DiskDelay.slowMilliseconds
        guard diagnosis != nil || pending >= DiskDelay.faultMilliseconds, hasSubstitute(fasterThan: othersDelayMax)
        else {
            return nil
        }
        if let diagnosis { return ("The disk of replica '\(options.name)' \(diagnosis).", true) }
        return ("Replica '\(options.name)' has been behind the others for \(pending / 1000) s.", false)
    }

    /// Keeps the result of ``fault`` for the checks below, until the task is cancelled.
    func assessCondition() async {
        while (try? await clock.source.coarse.sleep(milliseconds: Self.assessmentMilliseconds)) != nil {
            let fault = fault
            let before = condition.withLock { exchange(&$0.fault, with: fault) }
            guard let fault else { continue }
            faults.wakeAll()
            if fault.isOfDisk { applied.interrupt() }
            // A member that is catching up after its start is expected to be behind.
            guard before == nil, fault.isOfDisk || isUpToDate else { continue }
            options.logger.error(
                "The replica leaves its work to the others",
                metadata: ["holdfast.error": "\(fault.message)"]
            )
        }
    }

    /// Throws if this member's disk is full or faulty, because a caller would wait for entries that are not applied.
    ///
    /// Callers do wait for a member that is only behind: that is how they learn that it has caught up.
    func checkDisk() throws(HoldfastError) {
        try checkNotWaitingForSpace()
        guard let fault = condition.withLock({ $0.fault }), fault.isOfDisk else { return }
        throw HoldfastError(
            code: .logUnavailable,
            message: "\(fault.message) Nothing was changed. Ask another replica."
        )
    }

    /// Throws `notLeader` if this member does not keep up with its work, and another one does.
    func checkProgress() throws(HoldfastError) {
        if let fault = condition.withLock({ $0.fault }) {
            throw HoldfastError(code: .notLeader, message: fault.message)
        }
    }
}
