/// Finds out whether the failures of a region depend on the pace.
///
/// An overloaded region and one with a dead server can fail in the same way: at once, and every few requests. A lower
/// pace helps only the overloaded one. So while many sends fail, the replay tries both paces for about a second each. If
/// the region takes nearly as much at the lower pace, it is overloaded, and that pace stays.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct CongestionProbe: Sendable {
    /// The deliveries at one pace.
    private struct Count: Sendable {
        var from: Int64
        var entries = 0
        var sends = 0
        var failures = 0
        /// How often one or more sends in a row have failed.
        var spells = 0
    }

    /// Whether the old pace returns after a failure.
    private(set) var isPaceKept = true
    private var count: Count?
    /// The speed at the first of both paces, and for how long it was tried; nil before the second one.
    private var first: (speed: Double, milliseconds: Int64)?
    private var restsUntil = Int64.min

    private static let shortestMilliseconds: Int64 = 1000
    private static let longestMilliseconds: Int64 = 10_000
    private static let restMilliseconds: Int64 = 30_000
    private static let spellsMin = 4

    /// Notes that a full batch was delivered after a number of failures in a row; may change ``isPaceKept``.
    mutating func delivered(_ entries: Int, after failures: UInt32, at now: Int64) {
        guard now >= restsUntil else { return }
        // Begin with a failure, because many regions take a burst before the first one.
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
            let isLong = milliseconds >= first.milliseconds && count.spells >= Self.spellsMin
            guard isLong || milliseconds >= 2 * first.milliseconds else { return }
            let (kept, lower) = isPaceKept ? (speed, first.speed) : (first.speed, speed)
            isPaceKept = lower < 0.8 * kept
            (self.first, self.count, restsUntil) = (nil, nil, now + Self.restMilliseconds)
        } else if milliseconds >= Self.shortestMilliseconds {
            if count.spells >= Self.spellsMin, count.failures * 4 >= count.sends {
                (first, self.count) = ((speed, milliseconds), Count(from: now))
                isPaceKept.toggle()
            } else if milliseconds >= Self.longestMilliseconds {
                self.count = nil
            }
        }
    }
}
