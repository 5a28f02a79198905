import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("The rates of the live view", .throttled) struct QueueRateTests {
    private func statistics(_ accepted: UInt64, _ acknowledged: UInt64, number: UInt32 = 1) -> QueueStatistics {
        var row = RegionRow(number: number)
        row.counters.accepted = accepted
        row.counters.acknowledged = acknowledged
        return QueueStatistics("eu", row)
    }

    @Test("rates are the changes of a queue's counters, divided by the time between two reads") func rates() throws {
        let rate = try #require(QueueRate(statistics(100, 20), statistics(400, 620), nanoseconds: 2_000_000_000))
        #expect(rate == QueueRate(incoming: 150, outgoing: 300))
        #expect(rate.drainForecast(300) == .drained(seconds: 2))
        #expect(rate.drainForecast(0) == .empty)
        #expect(QueueRate(incoming: 2, outgoing: 1).drainForecast(5) == .grows)
        #expect(QueueRate(incoming: 0, outgoing: 0).drainForecast(5) == .stands)
    }

    @Test("there is no rate between two different queues, or if a counter or the time does not advance") func none() {
        #expect(QueueRate(statistics(1, 0), statistics(2, 0, number: 2), nanoseconds: 1) == nil)
        #expect(QueueRate(statistics(2, 0), statistics(1, 0), nanoseconds: 1) == nil)
        #expect(QueueRate(statistics(1, 0), statistics(1, 0), nanoseconds: 0) == nil)
    }
}
