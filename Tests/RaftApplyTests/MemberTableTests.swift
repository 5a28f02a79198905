import RegionFailover
import TestSupport
import Testing

@testable import RaftApply
@testable import ReplayStore

@Suite("What a replica concludes from the members' reports", .throttled) struct MemberTableTests {
    private static let hour: Int64 = 3_600_000

    private static func report(_ member: String, wall: Int64, _ change: (inout MemberReport) -> Void = { _ in })
        -> MemberReport
    {
        var report = MemberReport(member: member, syncedIndex: 0)
        report.health = MemberHealth(wallMs: wall)
        change(&report)
        return report
    }

    /// The table of the member r0 after five rounds, in which the clock of each member has the given error.
    private static func table(errors: [Int64]) -> MemberTable {
        var table = MemberTable(ReplicaOptions(name: "r0"))
        for now in stride(from: 0, to: 5000 as Int64, by: 1000) {
            table.update(errors.enumerated().map { report("r\($0)", wall: now + $1) }, now: now)
        }
        return table
    }

    @Test("silence is measured by the observer's clock, and its own outage does not count") func silence() {
        var table = Self.table(errors: [0, Self.hour, -Self.hour])
        #expect(table.members.map(\.silentMilliseconds) == [0, 0, 0])
        let unchanged = table.members.map(\.report)
        table.update(unchanged, now: Self.hour)
        #expect(table.live.count == 3)
        for second in 1...11 as ClosedRange<Int64> {
            let now = Self.hour + 1000 * second
            table.update([Self.report("r0", wall: now), Self.report("r1", wall: -now), unchanged[2]], now: now)
        }
        #expect(table.live.map(\.member) == ["r0", "r1"])
    }

    @Test("the first member to report after an outage is alone only if the others then stay silent") func alone() {
        var table = Self.table(errors: [0, 0, 0])
        var reports = table.members.map(\.report)
        for second in 5...40 as ClosedRange<Int64> {
            if second > 20 { reports[0] = Self.report("r0", wall: 1000 * second) }
            table.update(reports, now: 1000 * second)
            #expect(table.isAlone == (second >= 30))
        }
    }

    @Test("a report from before the observer's start is as old as its timestamp, until it changes") func restart() {
        var table = MemberTable(ReplicaOptions(name: "r0"))
        let time = Timestamp(milliseconds: 60_000)
        let (old, recent) = (Self.report("r1", wall: 0), Self.report("r2", wall: 0) { $0.at = 59_000 })
        table.update([old, recent], now: 0, time: time, isComplete: true)
        #expect(table.members.map(\.silentMilliseconds) == [60_000, 1000] && table.live == [recent])
        #expect(table.members.map(\.isObserved) == [false, false])
        #expect(table.substitutes(fasterThan: 1000).isEmpty)
        table.update([Self.report("r1", wall: 1), recent], now: 1000, time: time, isComplete: true)
        #expect(
            table.members.map(\.silentMilliseconds) == [0, 2000] && table.members.map(\.isObserved) == [true, false]
        )
        #expect(table.substitutes(fasterThan: 1000).map(\.member) == ["r1"])
    }

    @Test(
        "the agreed time is the latest that a majority has reached",
        arguments: [([0], 0), ([9, 0], 0), ([9, 0, 0], 0), ([0, -9, 0], 0), ([0, 9, 7], 7), ([9, 9, 0, 0, 0], 0)]
            as [([Int64], Int64)]
    )
    func majority(errors: [Int64], agreed: Int64) {
        let table = Self.table(errors: errors)
        #expect(table.majorityOffset(own: errors[0], votesMin: 1) == agreed)
        #expect(table.majorityOffset(own: errors[0], votesMin: 2) == (errors.count > 1 ? agreed : nil))
    }

    @Test("a clock that is too fast does not also vote for the silent members") func racing() {
        var table = Self.table(errors: [0, 0, 0])
        let dead = table.members[2].report
        // The observer's clock runs at twice the rate. In the end, the other running member seems silent too.
        let running = Self.report("r1", wall: 32_000)
        for now in stride(from: 6000, through: 64_000 as Int64, by: 2000) {
            let other = now < 60_000 ? Self.report("r1", wall: now / 2 + 2000) : running
            table.update([Self.report("r0", wall: now), other, dead], now: now)
        }
        #expect(table.majorityOffset(own: 0, votesMin: 1) == 32_000 - 60_000)
    }

    @Test("after an outage of all members, the first two that return agree on the time at once") func outage() {
        var table = MemberTable(ReplicaOptions(name: "r0"))
        // The member that has returned first had no majority, so its report still has the log's time before the outage.
        let (returned, dead) = (Self.report("r1", wall: Self.hour), Self.report("r2", wall: 1000) { $0.at = 1000 })
        table.update([returned, dead], now: 0, time: Timestamp(milliseconds: Self.hour), isComplete: true)
        #expect(table.majorityOffset(own: Self.hour, votesMin: 1) == Self.hour)
    }

    @Test("only the wrong clock has an error, also among two", arguments: [2, 3], [hour, -hour])
    func wrongClock(count: Int, error: Int64) {
        for wrong in 0..<count {
            let errors = (0..<count).map { $0 == wrong ? error : 0 }
            let table = Self.table(errors: errors)
            #expect(table.members.map { table.clockError(of: $0, logOffset: 0) } == errors)
        }
    }

    @Test("a member that has a trouble of its own is no substitute") func substitutes() {
        let troubles: [(inout MemberReport) -> Void] = [
            { $0.missingSnapshot = 0 }, { $0.health?.isCatchingUp = true }, { $0.health?.pendingMs = 1000 },
            { $0.health?.disk.slowMs = 1000 },
            {
                $0.space = ReplicaSpace(free: 0, total: 0, liveBytes: 0, queueBytes: 0)
                $0.space?.isWaiting = true
            },
        ]
        for trouble in troubles {
            var table = MemberTable(ReplicaOptions(name: "r0"))
            table.update([], now: 0)
            // The third member runs an earlier version, which reports no health.
            let old = Self.report("r2", wall: 0) { $0.health = nil }
            let reports = [Self.report("r0", wall: 0), Self.report("r1", wall: 0, trouble), old]
            table.update(reports, now: 0)
            #expect(table.substitutes(fasterThan: 1000) == [old])
            table.update(reports, now: 3000)
            #expect(table.substitutes(fasterThan: 1000).isEmpty)
        }
    }

    @Test("a disk is faulty while it hangs or stays slow, but not after one pause") func disk() {
        var run = SlowRun()
        #expect(
            run.delay(pending: 999, now: 50_000).slowOperations == 0 && !run.delay(pending: 4999, now: 50_000).isFaulty
        )
        #expect(run.delay(pending: 5000, now: 50_000).isStalled)
        run.add(20_000, now: 70_000)
        #expect(!run.delay(pending: 0, now: 70_000).isFaulty && run.delay(pending: 1000, now: 72_000).isFaulty)
        run.add(1000, now: 72_000)
        #expect(run.delay(pending: 0, now: 82_000).isFaulty && run.delay(pending: 0, now: 82_001).slowOperations == 0)
        #expect(run.delay(pending: 1000, now: 90_000).slowOperations == 1)
    }
}

extension MemberTable {
    fileprivate mutating func update(_ reports: [MemberReport], now: Int64) {
        update(reports, now: now, time: Timestamp(milliseconds: 0), isComplete: true)
    }
}
