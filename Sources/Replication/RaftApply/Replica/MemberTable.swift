package import ReplayStore

/// The part of a member's report from which the other members judge its clock, its disk and its progress.
package struct MemberHealth: Sendable, Hashable, Codable {
    /// The member's wall clock, in milliseconds since 1970.
    var wallMs: Int64
    package var disk = DiskDelay()
    /// Whether the member has yet to reach the index at which the log ended when it connected.
    var isCatchingUp = false
    /// The index after which the member needs the log, while it fetches a snapshot or catches up after one.
    var heldIndex: UInt64?
    /// Why the member's last snapshot did not bring it up to date; nil once it has caught up.
    package var snapshotFailure: String?
    /// The size of the untrimmed log, from which the member continues to count after a restart.
    var log: [LogGrowth.Span] = []
}

/// What one replica has observed of all members' reports, its own included.
///
/// Every duration here is measured by the observer's monotonic clock, so no member's wall clock can affect it.
package struct MemberTable: Sendable {
    package struct Member: Sendable {
        package var report: MemberReport
        /// For how long the observer has been reading the same report.
        package var silentMilliseconds: Int64 = 0
        /// For each recent report, the member's wall clock minus the observer's monotonic clock at the first read.
        fileprivate var offsets: [Int64] = []

        /// A lower bound of the member's wall clock minus the observer's monotonic clock.
        ///
        /// Each report is read some time after it was made, so the highest sample is the most accurate.
        fileprivate var offset: Int64 { offsets.max() ?? 0 }
    }

    /// The number of reports from which a member's clock is estimated, and the number needed to call it wrong.
    private static let (samplesMax, samplesMin) = (8, 3)

    /// The members, in the order of the last read.
    package private(set) var members: [Member] = []
    /// When the observer last read the reports; nil before the first time.
    private(set) var readAt: Int64?
    private let observer: String
    /// The time within which a working member reports again, with a margin.
    private let roundsMilliseconds: Int64

    init(_ options: ReplicaOptions) {
        (observer, roundsMilliseconds) = (options.name, max(3000, 3 * options.maintenanceMilliseconds))
    }

    /// Records the reports that were read at `now`, on the observer's monotonic clock.
    mutating func update(_ reports: [MemberReport], now: Int64) {
        // While the observer cannot read the reports, the others may be unable to write theirs, so most of such a gap
        // does not count as their silence.
        let passed = min(now - (readAt ?? now), roundsMilliseconds)
        members = reports.map { report in
            var member = members.first { $0.report.member == report.member } ?? Member(report: report)
            if member.report == report, !member.offsets.isEmpty {
                member.silentMilliseconds += passed
                return member
            }
            // Earlier versions report only the log's time, which follows their wall clock if that is ahead.
            let offset = (report.health?.wallMs ?? report.at) &- now
            return Member(report: report, offsets: member.offsets.suffix(Self.samplesMax - 1) + [offset])
        }
        readAt = now
    }

    /// The reports of the members that have not been silent for ten seconds, or for three rounds if those take longer.
    var live: [MemberReport] {
        members.filter { $0.silentMilliseconds <= max(10_000, roundsMilliseconds) }.map(\.report)
    }

    /// Whether the member's reports arrive on time.
    package func isReporting(_ member: Member) -> Bool { member.silentMilliseconds < roundsMilliseconds }

    /// The reports of the other members that could take over the observer's clients and the leadership.
    var substitutes: [MemberReport] {
        members.filter(isReporting).map(\.report).filter { report in
            report.member != observer && report.missingSnapshot == nil && report.space?.isWaiting != true
                && report.health?.isCatchingUp != true && report.health?.disk.isPrompt != false
        }
    }

    /// Whether another member has more entries on disk than the observer has applied.
    func hasMember(beyond applied: UInt64) -> Bool {
        members.contains { isReporting($0) && $0.report.member != observer && $0.report.syncedIndex > applied }
    }

    // MARK: Clocks

    /// The latest time that the wall clocks of a majority have reached, as an offset from the monotonic clock.
    ///
    /// A silent member keeps its vote, or else the last running replica would be a majority by itself.
    ///
    /// - Parameters:
    ///   - own: The offset of the observer's wall clock.
    ///   - votesMin: The smallest number of clocks that count as a majority.
    /// - Returns: Nil if there are fewer members than that.
    func agreedOffset(own: Int64, votesMin: Int) -> Int64? {
        let offsets = (members.filter { $0.report.member != observer }.map(\.offset) + [own]).sorted(by: >)
        return offsets.dropFirst(max(offsets.count / 2 + 1, votesMin) - 1).first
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
