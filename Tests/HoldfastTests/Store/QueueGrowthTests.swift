import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("The growth of queues", .throttled) struct QueueGrowthTests {
    /// Notes a length at each second, and returns the growth at the last one.
    private func growth(_ lengths: [UInt64]) -> UInt64 {
        var growth = QueueGrowth()
        var last: UInt64 = 0
        for (second, entries) in lengths.enumerated() {
            var row = RegionRow(number: 1)
            row.entries = entries
            last = growth.record(QueueStatistics("eu", row), now: Timestamp(milliseconds: Int64(second) * 1000))
        }
        return last
    }

    @Test("the growth is that of the last minute, and 0 for a queue that gets shorter") func minute() {
        #expect(growth([7]) == 0)
        #expect(growth([7, 9]) == 2)
        #expect(growth([9, 7]) == 0)
        // One entry a second: older growth does not count.
        #expect(growth(Array(100...400)) == 60)
        #expect(growth(Array(100...400) + Array(repeating: 400, count: 60)) == 0)
    }

    @Test("a region that was removed and added again begins anew") func replaced() {
        var growth = QueueGrowth()
        for (number, entries) in [(1, 5), (2, 50)] as [(UInt32, UInt64)] {
            var row = RegionRow(number: number)
            row.entries = entries
            #expect(growth.record(QueueStatistics("eu", row), now: Timestamp(milliseconds: 0)) == 0)
        }
    }
}
