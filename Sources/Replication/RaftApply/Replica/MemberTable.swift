internal import RegionFailover
package import ReplayStore

/// The part of a member's report from which the other members judge its clock, its disk and its progress.
package struct MemberHealth: Sendable, Hashable, Codable {
    /// The member's wall clock, in milliseconds since 1970.
    var wallMs: Int64
    /// The age of the member's oldest unfinished work, whatever that waits for; nil if its program does not report it.
    package var pendingMs: Int64?
    /// The part of that work which waits for the disk.
    package var disk = DiskDelay()
    /// Whether the member has yet to reach the index at which the log ended when it connected.
    var isCatchingUp = false
    /// The index after which the member needs the log, while it fetches a snapshot or catches up after one.
    var heldIndex: UInt64?
    /// Why the member's last snapshot did not bring it up to date; nil once it has caught up.
    package var snapshotFailure: String?
    /// The size of the untrimmed log, from which the member continues to count after a restart.
    var log: [LogGrowth.Span] = []
    /// True if the member has stopped, because the log has lost commands that it has applied.
    var hasLostCommands: Bool?
    /// The index of an early command that the member has applied, by which a plug finds that it has missed entries.
    var firstSessionIndex: UInt64?
    /// True while a plug does the leader's work; a log that the replicas read themselves names its leader.
    package var isLeading: Bool?
    /// How long ago each region last requested a lease from the member, in milliseconds; nil if no region takes leases.
    var leaseRequestAges: [String: Int64]?

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case wallMs = "wallMs"
        case pendingMs = "pendingMs"
        case disk = "disk"
        case isCatchingUp = "isCatchingUp"
        case heldIndex = "heldIndex"
        case snapshotFailure = "snapshotFailure"
        case log = "log"
        case hasLostCommands = "hasLostCommands"
        case firstSessionIndex = "firstSessionIndex"
        case isLeading = "isLeading"
        case leaseRequestAges = "leaseRequestAges"
    }

    /// How long the member's work takes: the age of its unfinished work, or the mean of its recent slow operations.
    var delayMs: Int64 { max(pendingMs ?? disk.pendingMs, disk.meanSlowMs) }
}

/// What one replica has observed of all members' reports, its own included.
///
/// Every duration here is measured by the observer's steady clock, so no member's wall clock can affect it.
package struct MemberTable: Sendable {
    package struct Member: Sendable {
        package var report: MemberReport
        /// For how long the member has not reported.
        package var silentMilliseconds: Int64 = 0
        /// Whether the observer has seen the report arrive.
        ///
        /// If the report was there when the observer started, its own timestamp is the only evidence of its age.
        package var isObserved = true
        /// For how long the observer has had this report, and has advanced the member's clock by its own.
        fileprivate var extrapolatedMilliseconds: Int64 = 0
        /// For each recent report, the member's wall clock minus the observer's monotonic clock at the first read.
        fileprivate var offsets: [Int64] = []

        /// An estimate of the member's wall clock minus the observer's monotonic clock.
        ///
        /// Each report is read some time after it was made, so the highest sample is the most accurate.
        fileprivate var offset: Int64 { offsets.max() ?? 0 }
    }

    /// A member counts as gone once it has been silent for this long.
    package static let silentMillisecondsMax: Int64 = 10_000
    /// The number of reports from which a member's clock is estimated, and the number needed to call it wrong.
    private static let (samplesMax, samplesMin) = (8, 3)

    /// The members, in the order of the last read.
    package private(set) var members: [Member] = []
    /// When the observer last read the reports; nil before the first time.
    private(set) var readAt: Int64?
    /// Whether the last read has returned every report that existed then.
    private var wasComplete = false
    /// For how long the observer's own reports have been arriving on time.
    private var reportingMilliseconds: Int64 = 0
    private let observer: String
    /// The time within which a working member reports again, with a margin.
    private let reportMillisecondsMax: Int64

    init(_ options: ReplicaOptions) {
        observer = options.name
        reportMillisecondsMax = options.reportMillisecondsMax
    }

    /// Records the reports that were just read.
    ///
    /// - Parameters:
    ///   - reports: The last report of each member.
    ///   - now: The observer's steady clock.
    ///   - time: The current time, against which the reports that the observer has not seen arrive are dated.
    ///   - isComplete: False if earlier reports may still arrive, as they do while a plug reads old entries.
    mutating func update(_ reports: [MemberReport], now: Int64, time: Timestamp, isComplete: Bool) {
        assert(now >= readAt ?? now, "the steady clock went back from \(readAt ?? now) to \(now)")
        // While the observer cannot read the reports, the others may be unable to write theirs, so most of such a gap
        // does not count as their silence.
        let passed = min(now - (readAt ?? now), reportMillisecondsMax)
        members = reports.map { report in
            var member = members.first { $0.report.member == report.member } ?? Member(report: report)
            if member.report == report, !member.offsets.isEmpty {
                member.silentMilliseconds += passed
                member.extrapolatedMilliseconds += passed
                return member
            }
            // Old reports have only the log's time, which follows the member's wall clock if that is ahead.
            let offset = (report.health?.wallMs ?? report.at) &- now
            let age = max(0, time.milliseconds(since: Timestamp(milliseconds: report.at)))
            return Member(
                report: report,
                silentMilliseconds: wasComplete ? 0 : age,
                isObserved: wasComplete,
                offsets: member.offsets.suffix(Self.samplesMax - 1) + [offset]
            )
        }
        let isOwnOnTime = members.contains { $0.report.member == observer && isReporting($0) }
        reportingMilliseconds = isOwnOnTime ? reportingMilliseconds + passed : 0
        readAt = now
        wasComplete = isComplete
    }

    /// How long a member may go without reporting before it counts as gone: 10 s, but at least three report intervals.
    private var expiryMilliseconds: Int64 { max(Self.silentMillisecondsMax, reportMillisecondsMax) }

    /// The reports of the members that are not gone.
    var live: [MemberReport] { members.filter { $0.silentMilliseconds <= expiryMilliseconds }.map(\.report) }

    /// Whether the observer is the only running member.
    ///
    /// After an outage of the engine, all others seem gone until their first reports arrive. Their silence therefore
    /// counts only if the observer could report meanwhile.
    var isAlone: Bool { live.map(\.member) == [observer] && (others.isEmpty || hasListenedForOthers) }

    /// Whether the observer's own reports have been arriving for so long that any running member's would have too.
    var hasListenedForOthers: Bool { reportingMilliseconds >= Self.silentMillisecondsMax }

    /// Whether the observer has been reporting for so long that every member that reports on time has done so too.
    var hasHeardRunningMembers: Bool { reportingMilliseconds >= reportMillisecondsMax }

    /// The number of members whose reports arrive on time, with the observer.
    var reportingCount: Int { 1 + others.count(where: isReporting) }

    /// The names of the other members that are not gone, and report a command version below `version`.
    func runningMembers(below version: UInt32) -> [String] {
        live.filter { $0.member != observer && $0.version ?? version < version }.map(\.member).sorted()
    }

    /// Whether the member's reports arrive on time.
    ///
    /// A recent timestamp alone does not show that, because the clock that wrote it may have been ahead.
    package func isReporting(_ member: Member) -> Bool {
        member.isObserved && member.silentMilliseconds < reportMillisecondsMax
    }

    /// All members but the observer.
    var others: [Member] { members.filter { $0.report.member != observer } }

    /// The reports of the other members that could take over the observer's clients and the leadership, and whose work
    /// takes less than `milliseconds`.
    func substitutes(fasterThan milliseconds: Int64) -> [MemberReport] {
        others.filter(isReporting).map(\.report).filter { report in
            report.missingSnapshot == nil && report.space?.isWaiting != true && report.health?.isCatchingUp != true
                && report.health?.delayMs ?? 0 < milliseconds
        }
    }

    /// The highest index that another member has on disk.
    var furthestIndex: UInt64 { others.filter(isReporting).map(\.report.syncedIndex).max() ?? 0 }

    // MARK: Clocks

    /// The latest time that the wall clocks of a majority have reached, as an offset from the monotonic clock.
    ///
    /// A silent member keeps its vote, or else the last running replica would be a majority by itself. That vote is
    /// extrapolated with the observer's clock, which may be too fast, so it counts for no more than any newer vote.
    /// Each vote comes from the member's last report, which needs the least extrapolation.
    ///
    /// - Parameters:
    ///   - own: The offset of the observer's wall clock.
    ///   - votesMin: The smallest number of clocks that count as a majority.
    /// - Returns: Nil if there are fewer members than that.
    func majorityOffset(own: Int64, votesMin: Int) -> Int64? {
        var offsets = [own]
        for member in others.sorted(by: { $0.extrapolatedMilliseconds < $1.extrapolatedMilliseconds }) {
            let offset = member.offsets.last ?? own
            offsets.append(
                member.extrapolatedMilliseconds < reportMillisecondsMax ? offset : offsets.reduce(offset, min)
            )
        }
        offsets.sort(by: >)
        return offsets.dropFirst(max(offsets.count / 2 + 1, votesMin) - 1).first
    }

    /// The earliest wall clock of the other members that are reporting, as an offset; nil if all of them are gone.
    ///
    /// If the observer's clock is too fast, all reports can seem late, so the newest one counts in any case.
    var peerOffset: Int64? {
        guard let newest = others.map(\.extrapolatedMilliseconds).min(), newest <= expiryMilliseconds else {
            return nil
        }
        return others.filter { $0.extrapolatedMilliseconds <= max(newest, reportMillisecondsMax) }
            .compactMap(\.offsets.last).min()
    }

    /// By how many milliseconds a member's wall clock is ahead of the median; nil if that cannot be judged yet.
    ///
    /// `logOffset` is the offset of the log's time, which decides between an even number of clocks.
    func clockError(of member: Member, logOffset: Int64) -> Int64? {
        func isMeasured(_ member: Member) -> Bool {
            member.report.health != nil && member.offsets.count >= Self.samplesMin && isReporting(member)
        }
        var offsets = members.filter(isMeasured).map(\.offset)
        guard isMeasured(member), offsets.count > 1 else { return nil }
        if offsets.count.isMultiple(of: 2) { offsets.append(logOffset) }
        return member.offset &- offsets.sorted()[offsets.count / 2]
    }
}
