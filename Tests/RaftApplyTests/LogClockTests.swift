import HoldfastTesting
import RegionFailover
import TestSupport
import Testing

@testable import RaftApply

@Suite("The clock of a replica's proposals", .throttled) struct LogClockTests {
    private static let (start, hour): (Int64, Int64) = (1_800_000_000_000, 3_600_000)

    private let time = ManualTime(wallMilliseconds: start)
    private let clock: LogClock

    init() { clock = LogClock(time, Timestamp(milliseconds: Self.start), slackMilliseconds: 3000) }

    private var elapsed: Int64 { clock.now.time.milliseconds - Self.start }

    @Test("a leap counts only as far as a majority confirms it") func leap() {
        time.advance(milliseconds: Self.hour)
        #expect(elapsed == 2000)
        clock.setWallClockBounds(majority: Self.start + 60_000 - clock.steadyMilliseconds, peers: nil)
        #expect(elapsed == 60_000)
    }

    @Test("the last running member counts a pause, but not a jump of only one of its clocks") func pause() {
        time.advance(milliseconds: 25_000)
        time.wallMilliseconds += Self.hour
        clock.acceptPauses()
        #expect(elapsed == 25_000)
        time.advance(milliseconds: Self.hour)
        time.wallMilliseconds = Self.start + 27_000
        clock.acceptPauses()
        #expect(elapsed == 27_000)
    }

    @Test("the time goes on after the majority's clocks were set back") func setBack() {
        for second in 1...20 as ClosedRange<Int64> {
            time.advance(milliseconds: 1000)
            #expect(elapsed == 1000 * second)
            clock.setWallClockBounds(majority: time.wallMilliseconds - Self.hour - clock.steadyMilliseconds, peers: nil)
        }
    }

    @Test("a member that has run ahead alone keeps only the lead that the log has", arguments: [0, 30_000] as [Int64])
    func isolated(leadOfLog: Int64) {
        for second in 1...60 as ClosedRange<Int64> {
            time.advance(milliseconds: 2000)
            #expect(elapsed == 2000 * second)
        }
        clock.recordApplied(Timestamp(milliseconds: Self.start + 60_000 + leadOfLog))
        clock.setWallClockBounds(majority: Self.start + 60_000 - clock.steadyMilliseconds, peers: nil)
        #expect((0...3000).contains(elapsed - 60_000 - leadOfLog))
    }

    @Test("while a member is dead, a clock that is wrong and too fast gains only seconds", arguments: [-hour, hour])
    func deadMember(error: Int64) {
        func report(_ member: String, at milliseconds: Int64) -> MemberReport {
            var report = MemberReport(member: member, syncedIndex: 0)
            report.health = MemberHealth(wallMs: Self.start + milliseconds)
            return report
        }
        var table = MemberTable(ReplicaOptions(name: "own"))
        for trueTime in stride(from: 1000, through: 60_000 as Int64, by: 1000) {
            time.advance(milliseconds: 2000)
            let now = clock.steadyMilliseconds
            let reports = [report("running", at: trueTime), report("dead", at: 0)]
            table.update(reports, now: now, time: clock.now.time, isComplete: true)
            let majority = table.majorityOffset(own: time.wallMilliseconds + error - now, votesMin: 1)
            clock.setWallClockBounds(majority: majority, peers: table.peerOffset)
            #expect((0...5000).contains(elapsed - trueTime))
        }
    }

    @Test("the leads of successive wrong clocks do not add up") func successiveFaults() {
        for second in 1...60 as ClosedRange<Int64> {
            // In turn, this member's clock is too fast, the other running member's is behind, and both are right.
            let phase = second / 5 % 3
            time.advance(milliseconds: phase == 0 ? 2000 : 1000)
            let other = Self.start + 1000 * second - (phase == 1 ? Self.hour : 0) - clock.steadyMilliseconds
            clock.setWallClockBounds(majority: other, peers: other)
            #expect((0...3000).contains(elapsed - 1000 * second))
        }
    }
}
