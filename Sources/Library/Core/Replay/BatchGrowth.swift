/// An adaptive batch size, which doubles while there is a backlog and responses are fast.
///
/// It is halved after a failure or a slow response.
///
/// A large batch amortises a round trip over more entries. But a receiver that was written for the base size may fail
/// on larger ones, so the size never falls below the base, and a failure suspends the growth.
package struct BatchGrowth: Sendable {
    package let base: Int
    package private(set) var entries: Int
    private var cooldown = Cooldown()
    /// The number of entries in the last batch that failed.
    private var failedEntries = 0

    /// The maximum number of entries in a batch; the JSON overhead alone of this many entries is about 3 MB.
    static let entriesMax = 16_384
    /// The longest response time, in milliseconds, after which the batch size may still grow.
    ///
    /// A slower batch would delay a pause or a shutdown, and hold the receiver's transaction open for too long.
    package static let timelyMilliseconds: Int64 = 1000

    package init(from base: Int) { (self.base, entries) = (base, base) }

    /// Adapts the batch size after `count` entries were delivered in `milliseconds`.
    ///
    /// The size grows if that took at most `timely` milliseconds, and shrinks if it took more than twice as long.
    package mutating func succeeded(_ count: Int, after milliseconds: Int64, timely: Int64, at now: Int64) {
        if count >= failedEntries { cooldown.reset() }
        if milliseconds > 2 * timely {
            entries = max(base, min(entries, count / 2))
        } else if milliseconds <= timely, cooldown.isOver(at: now) {
            entries = min(Self.entriesMax, max(entries, 2 * count))
        }
    }

    /// Halves the batch size and suspends its growth, after a batch of `count` entries, above the base size, has
    /// failed.
    package mutating func recordFailure(_ count: Int, after milliseconds: Int64, at now: Int64) {
        (entries, failedEntries) = (max(base, count / 2), count)
        cooldown.begin(afterFailureOf: milliseconds, at: now)
    }
}
