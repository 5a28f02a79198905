import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The pace of a replay behind a rate limiter", .throttled) struct ReceiverLimitTests {
    private typealias Refusal = SimulatedLimiter.Refusal

    /// A class of limiters, and the shares of their allowance that a backlog must use.
    struct Row: CustomTestStringConvertible {
        let testDescription: String
        let algorithms: [SimulatedLimiter.Algorithm]
        let rates: [Double]
        let measured: Range<Double>
        var countsEntries = true
        var batchEntries: UInt32 = 256
        /// The second at which the limit is lowered to a hundredth.
        var loweredAt: Double?
        var lowest = 0.55
        /// The mean share for each kind of refusal.
        var means = [0.0, 0.0, 0.0]

        init(_ name: String, _ algorithms: [SimulatedLimiter.Algorithm], _ rates: [Double], _ measured: Range<Double>) {
            self.testDescription = name
            self.algorithms = algorithms
            self.rates = rates
            self.measured = measured
        }

        func with(_ change: (inout Row) -> Void) -> Row {
            var row = self
            change(&row)
            return row
        }

        func ofRequests(means: [Double]) -> Row { with { ($0.countsEntries, $0.means) = (false, means) } }
    }

    private static let rates: [Double] = [0.5, 1, 2, 5, 20, 100]
    private static let (tenSeconds, minute) = (
        SimulatedLimiter.Algorithm.fixedWindow(seconds: 10), SimulatedLimiter.Algorithm.fixedWindow(seconds: 60)
    )
    private static let table = [
        Row("requests, bucket", [0, 0.1, 2].map { .bucket(seconds: $0) }, rates, 30..<90)
            .ofRequests(means: [0.9, 0.9, 0.86]),
        Row("requests, window of 2 or 10 s", [.fixedWindow(seconds: 2), tenSeconds], rates, 30..<90)
            .ofRequests(means: [0.95, 0.95, 0.93]),
        Row("requests, window of 60 s", [minute], rates, 120..<900).ofRequests(means: [0.95, 0.95, 0.95]),
        Row("requests, counting refusals", [.countingRefusals(seconds: 10)], [2, 5, 20, 100], 60..<150)
            .ofRequests(means: [0.8, 0.7, 0.9]).with { $0.lowest = 0.4 },
        Row("requests, a few in a minute", [.bucket(seconds: 0)], [2.0 / 60, 6.0 / 60, 15.0 / 60], 300..<1800)
            .ofRequests(means: [0.8, 0.8, 0.8]),
        Row("entries, bucket of 1 s", [.bucket(seconds: 1)], [2, 20, 100, 300, 1000, 20_000], 0..<90),
        Row("entries, window of 10 s", [tenSeconds], [2, 20, 100], 0..<300),
        Row("entries, window of 60 s", [minute], [1, 200.0 / 60, 20], 0..<900),
        Row("entries, window of 60 s, large batches", [minute], [50, 5000.0 / 60, 500], 0..<900)
            .with { $0.batchEntries = 16_384 },
        Row("entries, lowered to a hundredth", [.bucket(seconds: 1), tenSeconds], [500, 2000], 120..<400)
            .with { $0.loweredAt = 60 },
    ]

    @Test("a backlog uses most of the allowance of every kind of limiter", arguments: Rounds.quarter(table))
    func share(row: Row) {
        for (refusal, mean) in zip(Refusal.allCases, row.means) {
            var shares: [Double] = []
            for (algorithm, rate) in row.algorithms.flatMap({ kind in row.rates.map { (kind, $0) } }) {
                let limiter = SimulatedLimiter(algorithm, rate: rate, refusal, countsEntries: row.countsEntries)
                let change = row.loweredAt.map { (second: $0, rate: rate / 100) }
                let allowed = (change?.rate ?? rate) * Double(row.countsEntries ? 1 : row.batchEntries)
                for seed: UInt64 in 1...3 {
                    let (seconds, entries) = (row.measured.upperBound, row.batchEntries)
                    let run = LimitedRun(limiter, seconds: seconds, seed: seed, batchEntries: entries, change: change)
                    let share = run.goodput(row.measured) / allowed
                    #expect(share >= row.lowest, "\(limiter), seed \(seed)")
                    shares.append(share)
                }
            }
            let actual = shares.reduce(0, +) / Double(shares.count)
            #expect(actual >= mean, "\(refusal)")
            print(
                "\(row.testDescription), \(refusal): mean \(Int(100 * actual)) %, lowest \(Int(100 * (shares.min() ?? 0))) %"
            )
        }
    }

    @Test("batches grow again after a probe has taken the first request") func firstRequestTaken() {
        for refusal in Refusal.allCases {
            var limiter = SimulatedLimiter(.bucket(seconds: 0), rate: 1, refusal)
            _ = limiter.admits(0, at: 0)
            #expect(LimitedRun(limiter, seconds: 60, seed: 1).goodput(30..<60) >= 0.75 * 256, "\(refusal)")
        }
    }

    @Test("a probe that takes a scarce request does not shrink the first batch") func scarceRequests() {
        var limiter = SimulatedLimiter(.bucket(seconds: 0), rate: 20.0 / 60, .tooManyRequests)
        _ = limiter.admits(0, at: 0)
        #expect(40 * LimitedRun(limiter, seconds: 40, seed: 1, batchEntries: nil).goodput(0..<40) >= 1000)
    }

    @Test("grown batches keep their size behind a limit on requests", arguments: [0.5, 1, 5])
    func grown(rate: Double) {
        for refusal in Refusal.allCases {
            let limiter = SimulatedLimiter(.bucket(seconds: 0), rate: rate, refusal)
            let run = LimitedRun(limiter, seconds: 150, seed: 1, batchEntries: nil)
            #expect(run.goodput(30..<150) >= 0.75 * rate * Double(BatchGrowth.entriesMax), "\(refusal)")
        }
    }

    @Test(
        "a quota with Retry-After leaves at most one of six windows unused",
        arguments: [300, 1500, 5000, 7000, 30_000]
    )
    func quota(entries: Double) {
        let limiter = SimulatedLimiter(Self.minute, rate: entries / 60, .retryAfter, countsEntries: true)
        let run = LimitedRun(limiter, seconds: 360, seed: 1, batchEntries: nil)
        #expect(Set(run.batches.map { Int($0.at / 60) }).count >= 5)
    }

    @Test(
        "behind a quota, less than five entries are refused for each delivered one",
        arguments: [5000, 20_000, 50_000]
    )
    func waste(entries: Double) {
        for refusal in Refusal.allCases {
            let limiter = SimulatedLimiter(Self.tenSeconds, rate: entries / 10, refusal, countsEntries: true)
            let run = LimitedRun(limiter, seconds: 100, seed: 1, batchEntries: nil)
            #expect(Double(run.refusedEntries) < 5 * 100 * run.goodput(0..<100), "\(refusal)")
        }
    }

    @Test("steady traffic that fits keeps less than ten seconds of writes in the queue", arguments: rates)
    func steady(rate: Double) {
        for refusal in Refusal.allCases {
            for arrivals in [10 * rate, 150 * rate] {
                let limiter = SimulatedLimiter(.bucket(seconds: 0.1), rate: rate, refusal)
                let run = LimitedRun(limiter, seconds: 120, seed: 1, appended: { $0 * arrivals })
                #expect(Double(run.queueMax) < 10 * arrivals, "\(refusal), \(arrivals) writes a second")
            }
        }
    }

    @Test(
        "a limit that is raised twentyfold is used within 30 seconds",
        arguments: [Refusal.tooManyRequests, .unavailable]
    )
    func raised(refusal: SimulatedLimiter.Refusal) {
        let limiter = SimulatedLimiter(.bucket(seconds: 1), rate: 1, refusal)
        #expect(LimitedRun(limiter, seconds: 90, seed: 1, change: (40, 20)).goodput(70..<90) >= 16 * 256)
    }

    private let unlimited = SimulatedLimiter(.bucket(seconds: 1), rate: 1e6, .unavailable)

    @Test("the 503 of one dead server in three is not taken for a limit") func deadServer() {
        let usual = LimitedRun(unlimited, seconds: 10, seed: 1).goodput(0..<10)
        let run = LimitedRun(
            unlimited,
            seconds: 20,
            seed: 1,
            isDown: { _, random in Int.random(in: 0..<3, using: &random) == 0 }
        )
        #expect(run.goodput(0..<20) >= 0.6 * usual)
    }

    @Test("after a load balancer's outage, the full pace returns within a second", arguments: [1, 3, 10, 100])
    func outage(length: Double) {
        let run = LimitedRun(
            unlimited,
            seconds: 8 + length,
            seed: 1,
            isDown: { second, _ in (5..<5 + length).contains(second) }
        )
        #expect(run.goodput(6 + length..<8 + length) >= 0.9 * run.goodput(1..<5))
    }

    @Test("an outage costs less than four uploads of a grown batch") func outageOfGrownBatch() {
        let run = LimitedRun(unlimited, seconds: 30, seed: 1, batchEntries: nil, isDown: { second, _ in second > 1 })
        #expect((1..<4 * BatchGrowth.entriesMax).contains(run.refusedEntries))
    }

    @Test(
        "two restarts of a receiver that gets few writes do not slow a later backlog",
        arguments: [1, 3],
        [2, 12, 30]
    )
    func restarts(length: Double, apart: Double) {
        let outages = [2, 2 + length + apart].map { $0..<$0 + length }
        let backlogAt = outages[1].upperBound + 4
        for refusal in [Refusal.unavailable, .retryAfter] {
            let run = LimitedRun(
                SimulatedLimiter(.bucket(seconds: 1), rate: 1e6, refusal),
                seconds: backlogAt + 1,
                seed: 1,
                appended: { $0 < backlogAt ? $0 : backlogAt + 20_000 },
                isDown: { second, _ in outages.contains { $0 ~= second } }
            )
            #expect(run.goodput(backlogAt..<backlogAt + 1) >= 20_000, "\(refusal)")
        }
    }

    @Test("an outage that begins with a large write does not keep the batches small") func outageOfLargeWrite() {
        var pace = CongestionControl(.standard)
        pace.succeeded(entries: 1, bytes: 10, after: 1, at: 0)
        for second: Int64 in 1...30 { _ = pace.refused(entries: 1, bytes: 5000, retryAfter: nil, at: 1000 * second) }
        pace.succeeded(entries: 1, bytes: 5000, after: 1, at: 31_000)
        for _ in 0..<10 {
            let allowance = pace.allowance(at: 31_000)
            let entries = min(allowance.entries, (allowance.size ?? .max) / SizeLimit.size(entries: 1, bytes: 10))
            pace.succeeded(entries: entries, bytes: 10 * entries, after: 1, at: 31_000)
        }
        #expect(pace.allowance(at: 31_000).entries == 256)
    }

    @Test("a second outage is not taken for a limit") func crashLoop() {
        let outages = [2.0..<12, 17..<32]
        let run = LimitedRun(
            unlimited,
            seconds: 35,
            seed: 1,
            isDown: { second, _ in outages.contains { $0 ~= second } }
        )
        #expect(run.goodput(33..<35) >= 0.9 * run.goodput(1..<2))
    }
}
