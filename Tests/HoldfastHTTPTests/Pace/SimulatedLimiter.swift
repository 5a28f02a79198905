import Holdfast
import HoldfastTesting

@testable import HoldfastCore

/// A rate limiter in front of a fast receiver.
struct SimulatedLimiter: CustomStringConvertible {
    enum Algorithm {
        /// A token bucket that holds this many seconds of the rate, and at least one unit, as in nginx.
        case bucket(seconds: Double)
        /// A counter that is reset after this many seconds, as in many API gateways.
        case fixedWindow(seconds: Double)
        /// A sliding window that counts the refused requests too, as in HAProxy.
        case countingRefusals(seconds: Double)
    }

    enum Refusal: CaseIterable {
        case tooManyRequests, unavailable
        /// Either status, with `Retry-After`.
        case retryAfter
    }

    let algorithm: Algorithm
    /// The requests or entries per second.
    var rate: Double
    let refusal: Refusal
    var countsEntries = false
    /// The used part of the allowance, the count of the previous window, and the time of the last request.
    private var (used, previous, lastAt) = (0.0, 0.0, 0.0)

    init(_ algorithm: Algorithm, rate: Double, _ refusal: Refusal, countsEntries: Bool = false) {
        self.algorithm = algorithm
        self.rate = rate
        self.refusal = refusal
        self.countsEntries = countsEntries
    }

    var description: String { "\(algorithm), \(rate) \(countsEntries ? "entries" : "requests") a second, \(refusal)" }

    /// The delay that a refusal demands: a second, or the rest of a long window, as with hosted APIs.
    func retryAfterMilliseconds(at milliseconds: Double) -> Int64? {
        guard refusal == .retryAfter else { return refusal == .tooManyRequests ? 0 : nil }
        guard case .fixedWindow(let seconds) = algorithm, seconds > 10 else { return 1000 }
        return 1000 * Int64((seconds - (milliseconds / 1000).truncatingRemainder(dividingBy: seconds)).rounded(.up))
    }

    mutating func admits(_ entries: Int, at milliseconds: Double) -> Bool {
        let (now, cost) = (milliseconds / 1000, countsEntries ? Double(entries) : 1)
        defer { lastAt = now }
        var (allowance, isCounted) = (0.0, false)
        switch algorithm {
        case .bucket(let seconds):
            used = max(0, used - (now - lastAt) * rate)
            allowance = max(1, seconds * rate)
        case .fixedWindow(let seconds):
            if Int(now / seconds) != Int(lastAt / seconds) { used = 0 }
            allowance = seconds * rate
        case .countingRefusals(let seconds):
            let windows = Int(now / seconds) - Int(lastAt / seconds)
            if windows > 0 { (previous, used) = (windows == 1 ? used : 0, 0) }
            let overlap = 1 - now.truncatingRemainder(dividingBy: seconds) / seconds
            (allowance, isCounted) = (seconds * rate - (previous * overlap).rounded(.down), true)
        }
        let fits = used + cost <= allowance + 1e-9
        if fits || isCounted { used += cost }
        return fits
    }
}

/// A replay through a ``SimulatedLimiter``, in simulated time.
struct LimitedRun {
    /// The time in seconds, and the number of entries, of each accepted batch.
    private(set) var batches: [(at: Double, entries: Int)] = []
    /// The sum of the entries in all refused batches.
    private(set) var refusedEntries = 0
    /// The largest number of writes that were waiting after the first 30 seconds.
    private(set) var queueMax = 0

    /// - Parameters:
    ///   - limiter: The limiter.
    ///   - seconds: The length of the run.
    ///   - seed: The seed of the jitter and of the entries' size.
    ///   - batchEntries: A fixed batch size; nil lets the batches grow, as with the default settings over HTTP.
    ///   - appended: The number of writes up to a second; nil for an endless backlog.
    ///   - isDown: Whether a load balancer refuses a request in this second.
    ///   - change: A new rate of the limiter.
    init(
        _ limiter: SimulatedLimiter,
        seconds: Double,
        seed: UInt64,
        batchEntries: UInt32? = 256,
        appended: ((Double) -> Double)? = nil,
        isDown: (Double, inout SplitMix64) -> Bool = { _, _ in false },
        change: (second: Double, rate: Double)? = nil
    ) {
        var (limiter, random) = (limiter, SplitMix64(seed: seed))
        var pace = CongestionControl(ReplaySettings(batchEntriesMax: batchEntries ?? 256))
        let entryBytes = [10, 300, 50][Int(seed % 3)]
        var growth = BatchGrowth(from: 256)
        var (now, delivered) = (0.0, 0)
        while now < seconds * 1000 {
            if let change, now >= change.second * 1000 { limiter.rate = change.rate }
            let allowance = pace.allowance(at: Int64(now), grownTo: batchEntries == nil ? growth.entries : nil)
            let queued = appended.map { Int($0(now / 1000)) - delivered } ?? .max
            if now > 30_000 { queueMax = max(queueMax, queued) }
            if queued == 0 { pace.recordIdle(at: Int64(now)) }
            guard allowance.waitMilliseconds == 0, queued > 0 else {
                now += Double(max(1, allowance.waitMilliseconds))
                continue
            }
            let fitting = (allowance.size ?? .max) / SizeLimit.size(entries: 1, bytes: entryBytes)
            let entries = min(queued, allowance.entries, max(1, fitting))
            let (bytes, started) = (entries * entryBytes, now)
            pace.chargeRateLimits(entries: entries, bytes: bytes, at: Int64(now))
            let isAdmitted =
                !isDown(now / 1000, &random)
                && limiter.admits(entries, at: now + Double.random(in: 0...0.3, using: &random))
            now += isAdmitted ? Double.random(in: 1...3, using: &random) : 0.5
            guard isAdmitted else {
                refusedEntries += entries
                let asked = limiter.retryAfterMilliseconds(at: now)
                let wait = pace.refused(entries: entries, bytes: bytes, retryAfter: asked, at: Int64(now))
                now += Double(max(asked ?? 0, Int64.random(in: (wait - wait / 4)...wait, using: &random)))
                continue
            }
            let milliseconds = Int64(now) - Int64(started)
            pace.succeeded(entries: entries, bytes: bytes, after: milliseconds, at: Int64(now))
            growth.succeeded(entries, after: milliseconds, timely: 1000, at: Int64(now))
            batches.append((started / 1000, entries))
            delivered += entries
        }
    }

    /// The entries per second.
    func goodput(_ seconds: Range<Double>) -> Double {
        let entries = batches.reduce(0) { $0 + (seconds.contains($1.at) ? $1.entries : 0) }
        return Double(entries) / (seconds.upperBound - seconds.lowerBound)
    }
}
