import HoldfastPlatform
import Synchronization
import TestSupport
import Testing

@Suite("Log messages of an outage", .throttled) struct LogThrottleTests {
    @Test("an outage is logged when it begins, and then once a minute with the number of suppressed messages")
    func turns() {
        let now = Atomic<Int64>(5)
        let seldom = LogThrottle { now.load(ordering: .relaxed) }
        #expect(!seldom.end())
        #expect(seldom.admit() == 0)
        for _ in 0..<3 { #expect(seldom.admit() == nil) }
        now.store(60_004, ordering: .relaxed)
        #expect(seldom.admit() == nil)
        now.store(60_005, ordering: .relaxed)
        #expect(seldom.admit() == 4 && seldom.admit() == nil)
        #expect(seldom.end() && !seldom.end())
        #expect(seldom.admit() == 0)
    }
}
