/// Decides when a region is probed.
///
/// After a failure, probes come sooner, so that a short outage ends promptly. They back off to the usual interval as it
/// lasts, because a gateway may ban a sender whose requests keep failing.
///
/// A probe comes at the latest halfway to the deadline at which the region would become suspect, so that a region that
/// returns shortly before it is heard in time. No other probes are sent during a `Retry-After`. Until that deadline,
/// neither are they while a batch waits for a rate limit, because each may use up the request that the batch needs.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct ProbeSchedule: Sendable {
    /// When the region last responded, or when the probes began.
    var heardAt: Int64
    /// When the first probe since then was sent.
    var unansweredSince: Int64?
    /// When a probe or a send first failed since then.
    var failingSince: Int64?
    /// The end of the delay that the region has requested with the last failure.
    var askedUntil: Int64?
    /// Until when a batch waits for the region's rate limit.
    var yieldsUntil = Int64.min

    /// The interval between probes after the first failure.
    private static let retryMilliseconds: Int64 = 250
    /// For how long an outage counts as short, and the longest interval between probes until then.
    private static let shortOutage: (milliseconds: Int64, intervalMilliseconds: Int64) = (10_000, 500)
    /// The lower bound of the usual interval, which is a quarter of `suspectAfterMilliseconds`.
    private static let shortestMilliseconds: Int64 = 100
    /// The time for the batch that follows a wait to get its response.
    private static let marginMilliseconds: Int64 = 500

    /// Records that a send or probe has failed; returns whether it is the first since the last response.
    @discardableResult
    mutating func recordFailure(retryAfterMilliseconds delay: Int64?, at now: Int64) -> Bool {
        askedUntil = delay.flatMap { $0 > 0 ? Self.end(ofWait: $0, from: now) : nil }
        guard failingSince == nil else { return false }
        failingSince = now
        return true
    }

    /// Leaves the region's rate limit to the batch that is sent after this time; nil if none waits for a limit.
    mutating func yield(milliseconds: Int64?, at now: Int64) {
        yieldsUntil = milliseconds.map { max(yieldsUntil, Self.end(ofWait: $0, from: now)) } ?? .min
    }

    /// The time of the probe that follows the one at `askedAt`.
    func nextProbe(after askedAt: Int64, suspectAfter: Int64, at now: Int64) -> Int64 {
        let usual = max(Self.shortestMilliseconds, suspectAfter / 4)
        let last = max(heardAt, askedAt)
        // Halving ends within a twelfth of `suspectAfterMilliseconds` before the deadline.
        let left = 4 * usual - (last - heardAt)
        let canAvertSuspicion = left > usual / 3
        if !canAvertSuspicion, let askedUntil { return max(last + usual, askedUntil) }
        let halfway = canAvertSuspicion ? left / 2 : usual
        guard now >= yieldsUntil else {
            // After a response, a batch that is due in time asks in place of the probe.
            let isBatchInTime = failingSince == nil && yieldsUntil - last < left - usual / 3
            return max(last + halfway, isBatchInTime ? yieldsUntil : .min)
        }
        return last + min(halfway, usual, failingSince.map { Self.backoff(afterFailingFor: last - $0) } ?? usual)
    }

    /// The interval between failing probes, which doubles with each one, except during a short outage.
    ///
    /// Waiting for as long as the failures have lasted doubles it without a count, which failed batches and overlapping
    /// probes would inflate.
    private static func backoff(afterFailingFor milliseconds: Int64) -> Int64 {
        let excess = milliseconds - shortOutage.milliseconds
        guard excess <= 0 else { return shortOutage.intervalMilliseconds + excess }
        return min(max(retryMilliseconds, milliseconds), shortOutage.intervalMilliseconds)
    }

    /// When a batch that waits for this long has been sent and has got its response.
    private static func end(ofWait milliseconds: Int64, from start: Int64) -> Int64 {
        start + min(milliseconds, ReplayWait.askedMax) + marginMilliseconds
    }
}
