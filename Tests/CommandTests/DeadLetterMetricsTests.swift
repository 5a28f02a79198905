import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTextFormats
@testable import HoldfastTool

@Suite("Metrics of dead letters", .throttled) struct DeadLetterMetricsTests {
    @Test("the metric of parked writes counts each dead letter once, and that of dropped writes no discarded letter")
    func counters() {
        var row = RegionRow(number: 4)
        (row.counters.dead, row.counters.retried, row.counters.dropped) = (5, 2, 7)
        let queue = QueueStatistics("eu", row)
        let now = Timestamp(milliseconds: 0)
        func value(_ name: MetricName) -> String? { name.value(queue, discarded: 3, now: now)?.text }
        #expect(value(.parkedWrites) == "10")
        #expect(value(.discardedWrites) == "3")
        #expect(value(.droppedWrites) == "4")
        #expect(value(.retriedWrites) == "2")
        #expect(value(.deadLetters) == "5")
        #expect(value(.commits) == nil)
    }
}
