internal import ReplayFormat

/// The pace of one region's replay: a rate and a batch size, which are halved when a send fails, and grow back.
///
/// An overloaded receiver answers late. A sender with a fixed speed would time out, send the same entries again, and
/// keep the receiver overloaded. Halving the pace on each failure finds a load that the receiver can handle. The rate
/// and the batch size then grow in equal steps: large ones up to nine tenths of the value that last failed, and small
/// ones from there (additive increase, multiplicative decrease: Chiu and Jain, 1989). The small steps of the rate more
/// than double each second, because the region may have failed at a low rate for another reason. The first batch is
/// small, and the size doubles until a send fails. The size does not grow while an answer takes more than half of the
/// timeout, so that a slow but steady region causes no failures.
///
/// A failure alone does not show an overload: behind a load balancer, one of several servers can be down. So the old pace
/// returns with the next success, unless that is too late for the old batch, the region has said that it is overloaded,
/// or a ``CongestionProbe`` has shown it.
///
/// A batch that did not reach the region was no load for it, so the rate and the batch size stay. The next batches are
/// small until one succeeds, because a region that has just started may not carry the old load yet.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct CongestionControl: Sendable {
    /// The limits of the next send.
    struct Allowance: Sendable, Hashable {
        /// The wait before the send, in milliseconds.
        var waitMilliseconds: Int64
        var entries: Int
        var bytes: Int
    }

    /// The part of the pace that failures reduce.
    private struct Level {
        /// The maximum number of entries in a batch to a region that answers.
        var batch: Double
        /// The rate in entries per second; nil until a send has failed.
        var rate: Double?
        /// The batch size and the rate at the last failure; up to nine tenths of them, growth is fast.
        var failedBatch = 0.0
        var failedRate = 0.0
        /// The last small step of the rate, in entries per second for each second; 0 during large steps.
        var smallStep = 0.0
    }

    private(set) var settings: ReplaySettings
    private var level: Level
    /// The level before the failures in a row; nil if the region has said that it is overloaded.
    private var levelBefore: Level?
    /// The number of failed sends since the last successful one.
    private(set) var failures: UInt32 = 0
    /// How often the pace was halved since the last successful send.
    private var halvings: UInt32 = 0
    /// Whether the region could not be reached since the last successful send.
    private(set) var isProbing = false
    /// Whether the old pace returns after failures, and that pace while a lower one is tried.
    private var trial = CongestionProbe()
    private var levelKept: Level?
    /// The duration of the last successful send, in milliseconds; nil before the first.
    private var answeredAfter: Int64?
    /// The measured speed of the receiver in entries per second: its moving average, and its maximum.
    private var observed: Double?
    private var peak = 1.0
    private var lastGrowth: Int64?
    /// The times until which the rate limits delay the next send, for the number of entries and for their bytes.
    private var entriesPaidAt = 0.0
    private var bytesPaidAt = 0.0

    init(_ settings: ReplaySettings) {
        self.settings = settings
        level = Level(batch: Double(min(settings.batchEntriesMax, Self.batchAtFirst)))
    }

    /// The maximum number of entries in the first batch, and in the first one after the region could not be reached.
    private static let batchAtFirst: UInt32 = 16

    /// The current maximum number of entries in a batch.
    var batch: Double { isProbing ? min(level.batch, Double(Self.batchAtFirst)) : level.batch }
    /// The same, where ``LinkTuning`` has grown the batches to `grown` entries: that applies only at the full pace.
    func batch(grownTo grown: Int?) -> Double {
        guard let grown, failures == 0, batch >= Double(settings.batchEntriesMax) else { return batch }
        return Double(grown)
    }
    /// The current rate in entries per second; nil for no limit.
    var rate: Double? { level.rate }

    /// Applies new settings from the next send on.
    mutating func set(_ new: ReplaySettings) {
        guard new != settings else { return }
        level.batch = min(level.batch, Double(new.batchEntriesMax))
        settings = new
        // Drop the delay that the old rate limits have caused: it would be too long for a higher limit.
        (entriesPaidAt, bytesPaidAt) = (0, 0)
    }

    /// The current rate limit in entries per second, from the settings and from failures; nil for no limit.
    var rateNow: Double? {
        guard let most = settings.entriesPerSecondMax else { return rate }
        return min(Double(most), rate ?? .infinity)
    }

    /// The wait before the next send, and its maximum size: at most what the rate limits allow in a second.
    func allowance(at now: Int64, grownTo grown: Int? = nil) -> Allowance {
        var entries = batch(grownTo: grown)
        var bytes = Double(settings.batchBytesMax)
        if let rate = rateNow { entries = min(entries, rate) }
        if let rate = settings.bytesPerSecondMax { bytes = min(bytes, Double(rate)) }
        let wait = max(entriesPaidAt, bytesPaidAt) - Double(now)
        return Allowance(
            waitMilliseconds: Int64(max(0, wait).rounded(.up)),
            entries: Int(max(1, entries)),
            bytes: Int(max(1, bytes))
        )
    }

    /// Notes that a send begins, so that the rate limits delay the next one accordingly.
    mutating func sending(entries: Int, bytes: Int, at now: Int64) {
        if let rate = rateNow {
            entriesPaidAt = max(entriesPaidAt, Double(now)) + Double(entries) * 1000 / rate
        }
        if let rate = settings.bytesPerSecondMax {
            bytesPaidAt = max(bytesPaidAt, Double(now)) + Double(bytes) * 1000 / Double(rate)
        }
    }

    /// Notes that a send has succeeded, `milliseconds` after it began.
    mutating func succeeded(entries: Int, after milliseconds: Int64, at now: Int64) {
        if !isProbing, !isOverloaded, Double(entries) + 1 > batch { tryLowerPace(entries, at: now) }
        (failures, halvings) = (0, 0)
        returnToLevelBefore(entries, milliseconds)
        defer { (lastGrowth, answeredAfter) = (now, milliseconds) }
        // A probe is too small to measure the region's speed.
        guard !isProbing else {
            isProbing = false
            return
        }
        let speed = Double(entries) * 1000 / Double(max(1, milliseconds))
        let seen = observed.map { $0 * 0.75 + speed * 0.25 } ?? speed
        observed = seen
        peak = max(peak, seen)
        growBatch(entries, milliseconds)
        if let current = level.rate {
            // The step is in proportion to the time that has passed, up to one second.
            let seconds = Double(min(1000, max(0, now - (lastGrowth ?? now)))) / 1000
            let isFar = current < 0.9 * level.failedRate
            level.smallStep = isFar ? 0 : min(peak / 5, max(level.smallStep, peak / 100) * (1 + seconds))
            level.rate = current + max(isFar ? level.failedRate / 5 : level.smallStep, 1) * seconds
        }
    }

    /// Whether the region has said since the last success that it is overloaded.
    private var isOverloaded: Bool { halvings > 0 && levelBefore == nil }

    /// While many sends fail, tries whether the region takes as much at a lower pace.
    private mutating func tryLowerPace(_ entries: Int, at now: Int64) {
        let wasKept = trial.isPaceKept
        trial.delivered(entries, after: failures, at: now)
        if wasKept, !trial.isPaceKept { levelKept = levelBefore ?? level }
        if !wasKept, trial.isPaceKept, let levelKept { (level, levelBefore) = (levelKept, nil) }
    }

    /// Ends the reduction by the last failures, if the region would have answered the old batch early enough.
    private mutating func returnToLevelBefore(_ entries: Int, _ milliseconds: Int64) {
        guard var before = levelBefore else { return }
        levelBefore = nil
        guard trial.isPaceKept else { return }
        before.batch = min(before.batch, Double(settings.batchEntriesMax))
        // A batch with all that was queued says nothing about a larger one.
        let growth = Double(entries) + 1 > batch ? before.batch / Double(max(1, entries)) : 1
        if Double(milliseconds) * growth < Double(settings.timeoutMilliseconds) / 2 { level = before }
    }

    /// Increases the batch size if the last batch was full and was answered early enough.
    private mutating func growBatch(_ entries: Int, _ milliseconds: Int64) {
        let timeout = Int64(settings.timeoutMilliseconds)
        guard Double(entries) + 1 > batch, milliseconds < timeout / 2 else { return }
        let step: Double
        if level.failedBatch == 0 {
            step = milliseconds < timeout / 4 ? batch : batch / 8
        } else {
            step = batch < 0.9 * level.failedBatch ? level.failedBatch / 8 : level.failedBatch / 32
        }
        level.batch = min(Double(settings.batchEntriesMax), batch + max(1, step))
    }

    /// Notes that a send did not reach the region.
    mutating func missed() {
        failures += 1
        isProbing = true
    }

    /// Notes that a send failed or took too long.
    ///
    /// `isOverloaded`: Whether the region has said so, or has asked for a wait.
    mutating func failed(at now: Int64, isOverloaded: Bool = false) {
        if halvings == 0 { (levelBefore, level.failedBatch) = (level, level.batch) }
        if isOverloaded { levelBefore = nil }
        level.batch = max(1, (batch / 2).rounded(.down))
        // Before the first successful send, there is no rate to halve.
        if let observed {
            let carried = min(rate ?? .infinity, observed)
            if halvings == 0 { level.failedRate = carried }
            // Do not go far below the best speed: from there on, small batches and waits are enough to protect the
            // region.
            level.rate = max(1, peak / 64, (halvings == 0 ? carried : rate ?? carried) / 2)
        }
        failures += 1
        halvings += 1
        level.smallStep = 0
        lastGrowth = now
    }

    /// Notes a refusal during the search for a refused entry: it counts as a failure, but does not reduce the pace.
    mutating func refused() { failures += 1 }

    /// The longest wait before the next attempt, in milliseconds.
    var backoffMaxMilliseconds: Int64 {
        trial.isPaceKept && !isOverloaded
            ? quickBackoffMilliseconds(after: failures) : settings.backoffMaxMilliseconds(after: failures)
    }

    /// The longest wait for a region that is probably not overloaded: at first as short as its last answer.
    ///
    /// One of several servers may be down, and the next attempt can reach another one.
    func quickBackoffMilliseconds(after failures: UInt32) -> Int64 {
        let most = settings.backoffMaxMilliseconds(after: failures)
        guard let answeredAfter else { return most }
        return min(most, max(1, answeredAfter) << Int64(min(max(failures, 1) - 1, 20)))
    }
}

extension ReplaySettings {
    /// The longest wait after a number of failures in a row, in milliseconds; it doubles with each failure.
    ///
    /// The actual wait is a random time up to this one ("full jitter":
    /// https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/).
    func backoffMaxMilliseconds(after failures: UInt32) -> Int64 {
        let doublings = min(failures == 0 ? 0 : failures - 1, 20)
        return min(Int64(backoffMaxMilliseconds), Int64(backoffBaseMilliseconds) << Int64(doublings))
    }
}
