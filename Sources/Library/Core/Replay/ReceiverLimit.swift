/// Spaces the requests to a receiver that refuses its excess load at once, as a rate limiter does.
///
/// After a series of refusals, the interval between the requests grows, by more if the series came soon after the
/// previous one. It then shrinks, slowly at first, until the next refusal. Refusals must be rare, because some limiters
/// count them too, and others demand a long wait after each.
///
/// A 503 can also come from a load balancer whose servers are down. If a prompt retry succeeds, another server has taken
/// it, and the requests are not spaced. If the refusals last much longer than the previous ones, they are an outage.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct ReceiverLimit: Sendable {
    /// A series of consecutive refusals.
    private struct Series {
        let began: Int64
        var count = 0
        /// Whether the last refusal may also mean that the receiver is down.
        var mayBeDown = false
        /// Whether the last retry was sent at once, to reach another server.
        var isRetryPrompt = false
        /// Whether the batch was reduced, so that the end of the series says nothing about the interval.
        var wasReduced = false
    }

    /// The time since the end of the last series.
    private struct Epoch {
        let began: Int64
        /// The length of that series, in milliseconds; 0 if it was an outage.
        let refusedFor: Int64
        /// Whether only one request was accepted before that series.
        var followsOneRequest = false
        /// The number of requests that were accepted after the one that ended the series.
        var accepted = 0
        /// For how many milliseconds there was nothing to send.
        var idleFor: Int64 = 0
    }

    private var series: Series?
    private var epoch: Epoch?
    /// The time between the starts of two requests, in milliseconds; nil if they are not spaced.
    private(set) var interval: Double?
    /// The fraction by which the interval shrinks in a second.
    private var shrinking = 0.0
    private var sentAt: Int64 = 0
    private var acceptedAt: Int64 = 0
    private var idleSince: Int64?

    /// The number of prompt retries after a 503, each of which may reach another server.
    private static let promptRetries = 2
    /// The longest interval, and so the longest series of refusals that needs no further explanation.
    ///
    /// A slower limit is found by the retries alone.
    private static let intervalMax: Int64 = 2500
    /// The longest wait after a 503, which bounds how long the end of an outage goes unnoticed.
    private static let outageRetryMilliseconds: Int64 = 750
    private static let retryMillisecondsMax: Int64 = 5000
    // The remaining factors were tuned in the simulation of `ReceiverLimitTests`.
    /// The bounds of the fraction by which a series of refusals lengthens the interval.
    private static let (growthMin, growthMax) = (0.08, 1.0)
    /// The value of `shrinking` after a series, the fraction by which it first grows in a second, and its maximum.
    private static let (shrinkingAtFirst, shrinkingGrowth, shrinkingMax) = (0.003, 0.07, 0.25)

    /// The earliest time for the next request, apart from the wait after a refusal.
    var readyAt: Double { series == nil ? Double(sentAt) + (interval ?? 0) : 0 }
    /// The number of refusals since the last accepted batch.
    var refusals: Int { series?.count ?? 0 }

    /// Whether the refusals have lasted longer than waiting can explain.
    func hasWaitedInVain(at now: Int64) -> Bool {
        now - (series?.began ?? now) > max(Self.intervalMax, 2 * (epoch?.refusedFor ?? 0))
    }

    /// Whether the receiver accepts only one request after each wait, and the usual wait is not over after `delay`.
    ///
    /// A batch of any size would be refused now, so a larger size can only be tried with the retries.
    func onlyRetriesSucceed(after delay: Int64, at now: Int64) -> Bool {
        guard let epoch, epoch.followsOneRequest, epoch.accepted == 0 else { return false }
        return now + delay - (series?.began ?? now) < epoch.refusedFor * 3 / 2
    }

    /// Records that there is nothing to send.
    mutating func becameIdle(at now: Int64) { idleSince = idleSince ?? now }

    mutating func sent(at now: Int64) {
        epoch?.idleFor += now - (idleSince ?? now)
        idleSince = nil
        sentAt = now
    }

    /// Records a send that has failed for another reason, which ends a series without a conclusion.
    mutating func recordFailure() { series = nil }

    /// Records a refused batch, and returns how long to wait before the next attempt, in milliseconds.
    mutating func refused(mayBeDown: Bool, at now: Int64) -> Int64 {
        var series = series ?? Series(began: now)
        defer { self.series = series }
        series.count += 1
        series.mayBeDown = mayBeDown
        // An interval that has worked for some requests has shrunk since, which explains the refusal.
        let isExpected = interval != nil && epoch?.accepted ?? 0 >= 4
        series.isRetryPrompt = mayBeDown && !isExpected && series.count <= Self.promptRetries
        guard !series.isRetryPrompt else { return 0 }
        let wait = max(mayBeDown ? 1 : 100, Int64(interval ?? 0) / 2, (now - series.began) * 3 / 4)
        return min(wait, mayBeDown ? Self.outageRetryMilliseconds : Self.retryMillisecondsMax)
    }

    mutating func recordReduction() { series?.wasReduced = true }

    /// Records an accepted batch whose request began at `started`.
    mutating func accepted(started: Int64) {
        defer { (acceptedAt, series) = (started, nil) }
        epoch?.accepted += 1
        guard let series else { return shrinkInterval(after: started - acceptedAt) }
        // A limit with a long window looks like an outage too, but it returns as soon as its allowance is used up.
        let hasReturnedAtOnce = epoch.map { series.began - $0.began < Self.intervalMax } ?? false
        let wasOutage = series.mayBeDown && hasWaitedInVain(at: started) && !hasReturnedAtOnce
        let length = started - series.began
        if wasOutage || series.isRetryPrompt || series.wasReduced {
            interval = nil
        } else if let epoch, interval != nil || 4 * epoch.idleFor < length {
            // After idle time, the number of accepted requests shows the pace of the writers, and not a limit.
            growInterval(after: series, in: epoch, at: started)
        }
        epoch = Epoch(began: started, refusedFor: wasOutage ? 0 : length, followsOneRequest: epoch?.accepted == 1)
        shrinking = Self.shrinkingAtFirst
    }

    private mutating func growInterval(after series: Series, in epoch: Epoch, at now: Int64) {
        let (refused, running) = (Double(now - series.began), Double(max(1, series.began - epoch.began)))
        // The receiver has shown that it accepts this interval. The second bound excludes idle time.
        let proven = min((running + refused) / Double(epoch.accepted), (interval ?? 0) + refused)
        // The first estimate is low, because the interval grows faster than it shrinks.
        let failed = interval ?? proven / 5
        // An interval that was shrinking fast has gone further below the limit.
        let growth = min(max(refused / running / 3, Self.growthMin + shrinking), Self.growthMax)
        interval = min(failed * (1 + growth), proven, Double(Self.intervalMax))
    }

    private mutating func shrinkInterval(after milliseconds: Int64) {
        guard let current = interval else { return }
        let seconds = Double(max(0, milliseconds)) / 1000
        // The longer no refusal comes, the more likely it is that the limit has been raised.
        shrinking = min(Self.shrinkingMax, shrinking * (1 + (Self.shrinkingGrowth + 12 * shrinking) * seconds))
        let next = current * (1 - shrinking * seconds)
        interval = next < 1 ? nil : next
    }
}
