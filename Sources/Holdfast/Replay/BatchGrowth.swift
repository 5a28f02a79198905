/// A number of entries per batch that doubles while there is a backlog and responses are timely, and halves otherwise.
///
/// A large batch spreads a round trip over more entries. But a receiver that was written for the base size may fail on
/// larger ones, so the size never falls below the base, and a failure suspends the growth.
struct BatchGrowth: Sendable {
    let base: Int
    private(set) var entries: Int
    private var cooldown = Cooldown()
    /// The size of the last batch that failed.
    private var failedEntries = 0

    /// With entries of a few bytes, the text around them is most of a body: about 3 MB at this size.
    static let entriesMax = 16_384
    /// The longest response time at which a batch grows.
    ///
    /// A slower batch would delay a pause or a shutdown, and keep a transaction of the receiver open for long.
    static let timelyMilliseconds: Int64 = 1000

    init(from base: Int) { (self.base, entries) = (base, base) }

    /// Notes a batch of `count` entries that took `milliseconds`; `timely` is the longest time that allows growth.
    mutating func succeeded(_ count: Int, after milliseconds: Int64, timely: Int64, at now: Int64) {
        if count >= failedEntries { cooldown.reset() }
        if milliseconds > 2 * timely {
            entries = max(base, min(entries, count / 2))
        } else if milliseconds <= timely, cooldown.isOver(at: now) {
            entries = min(Self.entriesMax, max(entries, 2 * count))
        }
    }

    /// Notes that a batch above the base size has failed.
    mutating func failed(_ count: Int, after milliseconds: Int64, at now: Int64) {
        (entries, failedEntries) = (max(base, count / 2), count)
        cooldown.begin(afterFailureOf: milliseconds, at: now)
    }
}
