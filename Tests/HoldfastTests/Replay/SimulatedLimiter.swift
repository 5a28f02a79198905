import HoldfastTesting

@testable import Holdfast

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
        /// Either status, with `Retry-After: 1`.
        case retryAfter

        var retryAfterMilliseconds: Int64? {
            switch self {
            case .tooManyRequests: 0
            case .unavailable: nil
            case .retryAfter: 1000
            }
        }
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
    private(set) var refusals = 0
    /// The largest number of writes that were waiting after the first 30 seconds.
    private(set) var queueMax = 0

    /// - Parameters:
    ///   - limiter: The limiter.
    ///   - seconds: The length of the run.
    ///   - seed: The seed of the jitter.
    ///   - arrivals: The writes per second; nil for an endless backlog.
    ///   - isDown: Whether a load balancer responds with 503 to a request in this second.
    ///   - change: A new rate of the limiter.
    init(
        _ limiter: SimulatedLimiter,
        seconds: Double,
        seed: UInt64,
        arrivals: Double? = nil,
        isDown: (Double, inout SplitMix64) -> Bool = { _, _ in false },
        change: (second: Double, rate: Double)? = nil
    ) {
        var (limiter, random) = (limiter, SplitMix64(seed: seed))
        var pace = CongestionControl(.standard)
        var (now, delivered) = (0.0, 0)
        while now < seconds * 1000 {
            if let change, now >= change.second * 1000 { limiter.rate = change.rate }
            let allowance = pace.allowance(at: Int64(now))
            let queued = arrivals.map { Int($0 * now / 1000) - delivered } ?? .max
            if now > 30_000 { queueMax = max(queueMax, queued) }
            guard allowance.waitMilliseconds == 0, queued > 0 else {
                now += Double(max(1, allowance.waitMilliseconds))
                continue
            }
            let (entries, started) = (min(queued, allowance.entries), now)
            pace.chargeRateLimits(entries: entries, bytes: entries, at: Int64(now))
            let isFailing = isDown(now / 1000, &random)
            let isAdmitted = !isFailing && limiter.admits(entries, at: now + Double.random(in: 0...0.3, using: &random))
            now += isAdmitted ? Double.random(in: 1...3, using: &random) : 0.5
            guard isAdmitted else {
                refusals += 1
                let asked = isFailing ? nil : limiter.refusal.retryAfterMilliseconds
                let waits: ClosedRange<Int64>
                if pace.mayBeRequestLimit(entries: entries, at: Int64(now)) {
                    let wait = pace.refused(entries: entries, retryAfter: asked, at: Int64(now))
                    waits = (wait - wait / 4)...wait
                } else {
                    pace.failed(at: Int64(now), isOverloaded: asked != nil)
                    waits = 0...pace.backoffMaxMilliseconds
                }
                now += Double(max(asked ?? 0, Int64.random(in: waits, using: &random)))
                continue
            }
            pace.succeeded(entries: entries, after: Int64(now) - Int64(started), at: Int64(now))
            batches.append((started / 1000, entries))
            delivered += entries
        }
    }

    /// The full batches per second.
    func fullBatchRate(_ seconds: Range<Double>) -> Double {
        let full = batches.count { seconds.contains($0.at) && $0.entries == ReplaySettings.standard.batchEntriesMax }
        return Double(full) / (seconds.upperBound - seconds.lowerBound)
    }

    /// The entries per second.
    func goodput(_ seconds: Range<Double>) -> Double {
        let entries = batches.reduce(0) { $0 + (seconds.contains($1.at) ? $1.entries : 0) }
        return Double(entries) / (seconds.upperBound - seconds.lowerBound)
    }
}
