internal import ReplayFormat

/// Congestion control for one region's replay: it adapts the send rate and the batch size, together called the pace.
///
/// An overloaded receiver responds late. A sender with a fixed rate would time out, resend the same entries, and keep
/// the receiver overloaded. This type uses additive increase and multiplicative decrease (AIMD; Chiu and Jain, 1989) to
/// find a load that the receiver can handle. Each failure halves the rate and the batch size. They then grow in large
/// steps up to 90 % of the value that last failed, and in small steps from there. The small steps of the rate more than
/// double each second, because the region may have failed at a low rate for an unrelated reason.
///
/// As in TCP's slow start, the first batch is small, and the size doubles until a send fails. The size does not grow
/// while a response takes more than half of the timeout, so that a slow but steady region causes no failures.
///
/// A failure alone does not prove an overload: one of several servers behind a load balancer may be down. The next
/// success therefore restores the previous pace, with three exceptions: the response time suggests that the previous
/// batch size would be too slow, the region has reported an overload, or a ``CongestionProbe`` has detected one.
///
/// A batch that never reached the region put no load on it, so the rate and the batch size are not reduced. Batches
/// stay small until one succeeds, though, because a region that has just restarted may not handle the full load yet.
///
/// A batch that is refused at once, with 429 or 503, may have met a limit on requests, where smaller batches do harm.
/// So ``ReceiverLimit`` spaces the requests, and ``SizeLimit`` reduces the batches only if waiting cannot be the remedy.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct CongestionControl: Sendable {
    /// The limits of the next send: how long to wait before it, and how many entries and bytes its batch may have.
    struct Allowance: Sendable, Hashable {
        /// The wait before the send, in milliseconds.
        var waitMilliseconds: Int64
        var entries: Int
        var bytes: Int
        /// The maximum of ``SizeLimit/size(entries:bytes:)``; nil for no limit.
        var size: Int?
    }

    /// The batch size and the send rate, which failures reduce, and the state that controls how they grow back.
    private struct Level {
        /// The maximum number of entries in a batch while the region is reachable.
        var batch: Double
        /// The rate in entries per second; nil until a send has failed.
        var rate: Double?
        /// The batch size and the rate at the last failure; growth is fast up to 90 % of these.
        var failedBatch = 0.0
        var failedRate = 0.0
        /// How fast the rate last grew in the slow phase, in entries per second squared; 0 in the fast phase.
        ///
        /// The slow phase begins at 90 % of the rate that last failed.
        var smallStep = 0.0
    }

    private(set) var settings: ReplaySettings
    private var level: Level
    /// The batch size and rate from before the current series of failures, which the next success may restore; nil if
    /// there is no such series, or the region has reported an overload.
    private var levelBefore: Level?
    /// The number of failed sends since the last successful one.
    private(set) var failures: UInt32 = 0
    /// How often the batch size and the rate were halved since the last successful send.
    private var halvings: UInt32 = 0
    /// Whether a send has failed to reach the region since the last successful one, in which case batches stay small.
    private(set) var isProbing = false
    /// The test that decides whether a success restores the batch size and rate from before the failures.
    ///
    /// `levelKept` saves those values while the test measures the throughput at the reduced ones.
    private var trial = CongestionProbe()
    private var levelKept: Level?
    private(set) var limit = ReceiverLimit()
    private var sizeLimit = SizeLimit()
    /// The duration of the last successful send, in milliseconds; nil before the first.
    private var lastResponseMilliseconds: Int64?
    /// The measured speed of the receiver in entries per second: its moving average, and its maximum.
    private var observed: Double?
    private var peak = 1.0
    private var lastGrowth: Int64?
    /// The earliest times for the next send under the entry rate limit and the byte rate limit.
    private var entriesPaidAt = 0.0
    private var bytesPaidAt = 0.0

    init(_ settings: ReplaySettings) {
        self.settings = settings
        level = Level(batch: Double(min(settings.batchEntriesMax, Self.batchAtFirst)))
    }

    /// The maximum number of entries in the first batch, and in the first one after the region could not be reached.
    static let batchAtFirst: UInt32 = 16

    /// The current maximum number of entries in a batch.
    var batch: Double { isProbing ? min(level.batch, Double(Self.batchAtFirst)) : level.batch }
    /// The maximum number of entries in the next batch, which is `grown` if ``LinkTuning`` has raised the size to that.
    ///
    /// `grown` applies only if the last send succeeded or was refused by a limit, and the batch size has reached the
    /// limit in the settings.
    func batchLimit(grownTo grown: Int?) -> Double {
        let mayGrow = failures == limit.refusals && batch >= Double(settings.batchEntriesMax)
        let fitting = sizeLimit.sizeMax.map { max(1, $0 / SizeLimit.entryOverhead) } ?? .max
        return min(Double(fitting), mayGrow ? grown.map(Double.init) ?? batch : batch)
    }
    /// The rate limit that failures have imposed, in entries per second; nil for no limit.
    var rate: Double? { level.rate }

    /// Applies new settings from the next send on.
    mutating func set(_ new: ReplaySettings) {
        guard new != settings else { return }
        level.batch = min(level.batch, Double(new.batchEntriesMax))
        settings = new
        // Cancel the wait that earlier sends incurred under the old rate limits: it would be too long for a higher
        // limit.
        (entriesPaidAt, bytesPaidAt) = (0, 0)
    }

    /// The current rate limit in entries per second, from the settings and from failures; nil for no limit.
    var rateNow: Double? {
        guard let most = settings.entriesPerSecondMax else { return rate }
        return min(Double(most), rate ?? .infinity)
    }

    /// The wait before the next send, and its maximum size: at most what the rate limits allow in a second.
    func allowance(at now: Int64, grownTo grown: Int? = nil) -> Allowance {
        var entries = batchLimit(grownTo: grown)
        var bytes = Double(settings.batchBytesMax)
        if let rate = rateNow { entries = min(entries, rate) }
        if let rate = settings.bytesPerSecondMax { bytes = min(bytes, Double(rate)) }
        let wait = max(entriesPaidAt, bytesPaidAt, limit.readyAt) - Double(now)
        return Allowance(
            waitMilliseconds: Int64(max(0, wait).rounded(.up)),
            entries: Int(max(1, entries)),
            bytes: Int(max(1, bytes)),
            size: sizeLimit.sizeMax
        )
    }

    /// Records that there is nothing to send.
    mutating func recordIdle(at now: Int64) { limit.becameIdle(at: now) }

    /// Charges a send to the rate limits, which delay the next one accordingly.
    mutating func chargeRateLimits(entries: Int, bytes: Int, at now: Int64) {
        limit.sent(at: now)
        if let rate = rateNow {
            entriesPaidAt = max(entriesPaidAt, Double(now)) + Double(entries) * 1000 / rate
        }
        if let rate = settings.bytesPerSecondMax {
            bytesPaidAt = max(bytesPaidAt, Double(now)) + Double(bytes) * 1000 / Double(rate)
        }
    }

    /// Records a successful send that took `milliseconds`, and increases the batch size and the rate.
    ///
    /// `allowed`: The number of entries before the batch was cut at the end of an append, by which it counts as full.
    mutating func succeeded(entries: Int, allowed: Int = 0, bytes: Int = 0, after milliseconds: Int64, at now: Int64) {
        let filled = max(entries, allowed)
        let wasRefused = limit.refusals > 0
        failures -= UInt32(limit.refusals)
        limit.accepted(started: now - milliseconds)
        sizeLimit.delivered(entries: entries, bytes: bytes)
        if !isProbing, !isOverloaded, Double(filled) + 1 > batch { tryLowerPace(entries, at: now) }
        (failures, halvings) = (0, 0)
        returnToLevelBefore(filled, milliseconds)
        defer { (lastGrowth, lastResponseMilliseconds) = (now, milliseconds) }
        // The first batch after an outage is too small to measure the region's throughput.
        guard !isProbing else {
            isProbing = false
            return
        }
        let speed = Double(entries) * 1000 / Double(max(1, milliseconds))
        let seen = observed.map { $0 * 0.75 + speed * 0.25 } ?? speed
        observed = seen
        peak = max(peak, seen)
        growBatch(filled, milliseconds, areRequestsScarce: wasRefused || limit.interval != nil)
        if let current = level.rate {
            // Raise the rate in proportion to the time since it last changed, counting at most one second.
            let seconds = Double(min(1000, max(0, now - (lastGrowth ?? now)))) / 1000
            let isFar = current < 0.9 * level.failedRate
            level.smallStep = isFar ? 0 : min(peak / 5, max(level.smallStep, peak / 100) * (1 + seconds))
            level.rate = current + max(isFar ? level.failedRate / 5 : level.smallStep, 1) * seconds
        }
    }

    /// Whether the region has reported an overload since the last success.
    private var isOverloaded: Bool { halvings > 0 && levelBefore == nil }

    /// Reports a delivery to the ``CongestionProbe``, which compares the throughput at the full and the reduced pace.
    ///
    /// It saves the full pace when the probe switches to the reduced one, and restores it when the probe switches back.
    private mutating func tryLowerPace(_ entries: Int, at now: Int64) {
        let wasKept = trial.isPaceKept
        trial.delivered(entries, after: failures, at: now)
        if wasKept, !trial.isPaceKept { levelKept = levelBefore ?? level }
        if !wasKept, trial.isPaceKept, let levelKept { (level, levelBefore) = (levelKept, nil) }
    }

    /// Restores the batch size and the rate from before the last failures, if a batch of that size would probably
    /// finish within half the timeout.
    private mutating func returnToLevelBefore(_ entries: Int, _ milliseconds: Int64) {
        guard var before = levelBefore else { return }
        levelBefore = nil
        guard trial.isPaceKept else { return }
        before.batch = min(before.batch, Double(settings.batchEntriesMax))
        // Extrapolate the response time only from a full batch; a partial one says nothing about a larger size.
        let growth = Double(entries) + 1 > batch ? before.batch / Double(max(1, entries)) : 1
        if Double(milliseconds) * growth < Double(settings.timeoutMilliseconds) / 2 { level = before }
    }

    /// Increases the batch size if the last batch was full and took less than half of the timeout.
    private mutating func growBatch(_ entries: Int, _ milliseconds: Int64, areRequestsScarce: Bool) {
        let timeout = Int64(settings.timeoutMilliseconds)
        guard Double(entries) + 1 > batch, milliseconds < timeout / 2 else { return }
        let step: Double
        if level.failedBatch == 0 {
            // Under a limit on requests, each doubling would take one of them, so extrapolate the response time.
            let factor = areRequestsScarce ? max(1, Double(timeout / 4) / Double(max(1, milliseconds)) - 1) : 1
            step = milliseconds < timeout / 4 ? factor * batch : batch / 8
        } else {
            step = batch < 0.9 * level.failedBatch ? level.failedBatch / 8 : level.failedBatch / 32
        }
        level.batch = min(Double(settings.batchEntriesMax), batch + max(1, step))
    }

    /// Records that a send did not reach the region, which keeps batches small until one succeeds.
    mutating func recordUnreachable() {
        limit.recordFailure()
        failures += 1
        isProbing = true
    }

    /// Records that a firewall may have denied a batch because of its size.
    mutating func recordDenial(size: Int) { sizeLimit.refused(size) }

    /// Records a send that failed or timed out, and halves the batch size and the rate.
    ///
    /// `isOverloaded`: Whether the region has reported an overload, or asked for a delay.
    mutating func recordFailure(at now: Int64, isOverloaded: Bool = false) {
        limit.recordFailure()
        if halvings == 0 { (levelBefore, level.failedBatch) = (level, level.batch) }
        if isOverloaded { levelBefore = nil }
        level.batch = max(1, (batch / 2).rounded(.down))
        // Before the first successful send, there is no rate to halve.
        if let observed {
            let carried = min(rate ?? .infinity, observed)
            if halvings == 0 { level.failedRate = carried }
            // Halve the rate, but not below 1/64 of the highest measured throughput: from there on, small batches and
            // backoff protect the region well enough.
            level.rate = max(1, peak / 64, (halvings == 0 ? carried : rate ?? carried) / 2)
        }
        failures += 1
        halvings += 1
        level.smallStep = 0
        lastGrowth = now
    }

    /// Whether a response after `milliseconds` came too soon for the region to have worked on the batch.
    func isPrompt(_ milliseconds: Int64) -> Bool {
        milliseconds <= min(Int64(settings.timeoutMilliseconds) / 2, max(500, 2 * (lastResponseMilliseconds ?? 0)))
    }

    /// Records a prompt refusal, and returns the wait before the retry, in milliseconds.
    ///
    /// `retryAfter`: The delay that the region has demanded; nil for a response that a gateway could also send for a region that is down.
    mutating func refused(entries: Int, bytes: Int = 0, retryAfter: Int64?, at now: Int64) -> Int64 {
        let size = SizeLimit.size(entries: entries, bytes: bytes)
        // The first refusal of a small batch more probably concerns the number of requests.
        let isTrial = sizeLimit.isTrial(size) && (entries > Self.batchAtFirst || sizeLimit.sizeMax != nil)
        let needsRetries = limit.onlyRetriesSucceed(after: retryAfter ?? 0, at: now)
        // The first retries after a 503 may reach another server.
        let concernsSize = retryAfter != nil || limit.refusals >= 2
        var isReduced = false
        if concernsSize, !isTrial, !needsRetries, limit.refusals > 0, entries > settings.batchEntriesMax {
            // A grown batch is too expensive to upload for each retry.
            sizeLimit.refused(size, fallback: size * Int(settings.batchEntriesMax) / entries)
        } else if concernsSize, isTrial && !needsRetries || limit.hasWaitedInVain(at: now) {
            sizeLimit.refused(size)
            isReduced = true
        }
        failures += 1
        let wait = limit.refused(mayBeDown: retryAfter == nil, at: now)
        if isReduced { limit.recordReduction() }
        return min(wait, Int64(settings.backoffMaxMilliseconds))
    }

    /// Counts a rejected batch as a failure without reducing the batch size or the rate, because it is no sign of
    /// overload.
    mutating func recordRejection() {
        limit.recordFailure()
        failures += 1
    }

    /// The upper bound of the backoff before the next attempt, in milliseconds.
    var backoffMaxMilliseconds: Int64 {
        trial.isPaceKept && !isOverloaded
            ? quickBackoffMilliseconds(after: failures) : settings.backoffMaxMilliseconds(after: failures)
    }

    /// The upper bound of the backoff, in milliseconds, for a region that is probably not overloaded.
    ///
    /// It starts at the last response time, and doubles with each failure. A short wait suits the case that one of
    /// several servers is down, because the next attempt can reach another one.
    func quickBackoffMilliseconds(after failures: UInt32) -> Int64 {
        let most = settings.backoffMaxMilliseconds(after: failures)
        guard let lastResponseMilliseconds else { return most }
        return min(most, max(1, lastResponseMilliseconds) << Int64(min(max(failures, 1) - 1, 20)))
    }
}

extension ReplaySettings {
    /// The shortest backoff in milliseconds: the base if the user has raised it, and otherwise none.
    var backoffMinMilliseconds: Int64 {
        backoffBaseMilliseconds > Self.standard.backoffBaseMilliseconds ? backoffMaxMilliseconds(after: 1) : 0
    }

    /// The upper bound of the exponential backoff after consecutive failures, in milliseconds.
    ///
    /// The actual wait is a random time up to this one ("full jitter":
    /// https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/).
    func backoffMaxMilliseconds(after failures: UInt32) -> Int64 {
        let doublings = min(failures == 0 ? 0 : failures - 1, 20)
        return min(Int64(backoffMaxMilliseconds), Int64(backoffBaseMilliseconds) << Int64(doublings))
    }
}
