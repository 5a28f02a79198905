/// Tests whether a region's failures are caused by overload, by comparing its throughput at two paces.
///
/// An overloaded region and one with a dead server behind a load balancer can look the same: every few requests, one
/// fails immediately. Slowing down helps only the overloaded one. So while many sends fail, the replay runs at the full
/// and at the reduced pace for about a second each. If the reduced pace achieves at least 80 % of the full pace's
/// throughput, the region counts as overloaded, and the reduction stays.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct CongestionProbe: Sendable {
    /// The entries delivered and the sends made and failed since the time `from`, at either the full or the reduced
    /// pace.
    private struct Count: Sendable {
        var from: Int64
        var entries = 0
        var sends = 0
        var failures = 0
        /// The number of separate series of consecutive failures.
        var spells = 0
    }

    /// Whether a successful send restores the batch size and rate from before a failure; false keeps them reduced.
    private(set) var isPaceKept = true
    private var count: Count?
    /// The throughput (entries per millisecond) and the duration of the measurement at the first of the two paces; nil
    /// until the measurement at the second begins.
    private var first: (speed: Double, milliseconds: Int64)?
    private var restsUntil = Int64.min

    private static let shortestMilliseconds: Int64 = 1000
    private static let longestMilliseconds: Int64 = 10_000
    private static let restMilliseconds: Int64 = 30_000
    private static let failureRunsMin = 4

    /// Records a full batch that was delivered after `failures` consecutive failures; may change ``isPaceKept``.
    mutating func delivered(_ entries: Int, after failures: UInt32, at now: Int64) {
        guard now >= restsUntil else { return }
        // Start measuring only after a failure: many regions absorb an initial burst, which would overstate their
        // throughput.
        guard var count else {
            if failures > 0 { count = Count(from: now) }
            return
        }
        count.entries += entries
        count.sends += Int(failures) + 1
        count.failures += Int(failures)
        count.spells += failures > 0 ? 1 : 0
        self.count = count
        let milliseconds = max(1, now - count.from)
        let speed = Double(count.entries) / Double(milliseconds)
        if let first {
            let isLong = milliseconds >= first.milliseconds && count.spells >= Self.failureRunsMin
            guard isLong || milliseconds >= 2 * first.milliseconds else { return }
            let (kept, lower) = isPaceKept ? (speed, first.speed) : (first.speed, speed)
            isPaceKept = lower < 0.8 * kept
            (self.first, self.count, restsUntil) = (nil, nil, now + Self.restMilliseconds)
        } else if milliseconds >= Self.shortestMilliseconds {
            if count.spells >= Self.failureRunsMin, count.failures * 4 >= count.sends {
                (first, self.count) = ((speed, milliseconds), Count(from: now))
                isPaceKept.toggle()
            } else if milliseconds >= Self.longestMilliseconds {
                self.count = nil
            }
        }
    }
}
