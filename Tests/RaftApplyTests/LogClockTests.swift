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
        clock.agree(on: Self.start + 60_000 - clock.steadyMilliseconds)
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
            clock.agree(on: time.wallMilliseconds - Self.hour - clock.steadyMilliseconds)
        }
    }
}
