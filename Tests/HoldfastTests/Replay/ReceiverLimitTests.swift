import HoldfastTesting
import TestSupport
import Testing

@testable import Holdfast

@Suite("The pace of a replay behind a rate limiter", .throttled) struct ReceiverLimitTests {
    private typealias Refusal = SimulatedLimiter.Refusal

    private static let rates: [Double] = [0.5, 1, 2, 5, 20, 100]
    private static let seeds: ClosedRange<UInt64> = 1...2

    @Test("after 30 seconds, a backlog uses 80 % of the allowed requests for full batches", arguments: rates)
    func backlog(rate: Double) {
        let algorithms: [SimulatedLimiter.Algorithm] = [
            .bucket(seconds: 0.1), .bucket(seconds: 2), .fixedWindow(seconds: 2), .fixedWindow(seconds: 10),
        ]
        for limiter in algorithms.flatMap({ kind in Refusal.allCases.map { SimulatedLimiter(kind, rate: rate, $0) } }) {
            for seed in Self.seeds {
                let run = LimitedRun(limiter, seconds: 90, seed: seed)
                #expect(run.fullBatchRate(30..<90) >= 0.8 * rate, "\(limiter), seed \(seed)")
            }
        }
    }

    @Test("that also holds without any burst, unless each refusal costs a hundred requests", arguments: rates)
    func noBurst(rate: Double) {
        for refusal in Refusal.allCases {
            let run = LimitedRun(SimulatedLimiter(.bucket(seconds: 0), rate: rate, refusal), seconds: 90, seed: 1)
            let share = refusal == .retryAfter && rate == 100 ? 0.7 : 0.8
            #expect(run.fullBatchRate(30..<90) >= share * rate, "\(refusal)")
        }
    }

    @Test("a limiter that counts refused requests too does not lock the replay out", arguments: rates)
    func countedRefusals(rate: Double) {
        for refusal in Refusal.allCases where refusal != .unavailable || rate >= 2 {
            let limiter = SimulatedLimiter(.countingRefusals(seconds: 10), rate: rate, refusal)
            let share = refusal == .retryAfter && rate >= 2 ? 0.8 : 0.4
            #expect(LimitedRun(limiter, seconds: 150, seed: 1).fullBatchRate(60..<150) >= share * rate, "\(refusal)")
        }
    }

    @Test("steady traffic that fits keeps less than ten seconds of writes in the queue", arguments: rates)
    func steady(rate: Double) {
        for refusal in Refusal.allCases {
            for arrivals in [10 * rate, 150 * rate] {
                let limiter = SimulatedLimiter(.bucket(seconds: 0.1), rate: rate, refusal)
                let run = LimitedRun(limiter, seconds: 120, seed: 1, arrivals: arrivals)
                #expect(Double(run.queueMax) < 10 * arrivals, "\(refusal), \(arrivals) writes a second")
            }
        }
    }

    @Test("a limit on entries is used, even if it is less than a batch", arguments: [2, 20, 100, 300, 1000, 20_000])
    func entries(rate: Double) {
        for refusal in Refusal.allCases {
            let limiter = SimulatedLimiter(.bucket(seconds: 1), rate: rate, refusal, countsEntries: true)
            // The allowance of one second overflows while the replay waits for as long.
            let share = refusal == .retryAfter ? (rate < 20 ? 0.4 : 0.6) : 0.85
            #expect(LimitedRun(limiter, seconds: 90, seed: 1).goodput(0..<90) >= share * rate, "\(refusal)")
        }
    }

    @Test(
        "a limit that is raised twentyfold is used within 30 seconds",
        arguments: [Refusal.tooManyRequests, .unavailable]
    )
    func raised(refusal: SimulatedLimiter.Refusal) {
        let limiter = SimulatedLimiter(.bucket(seconds: 1), rate: 1, refusal)
        #expect(LimitedRun(limiter, seconds: 90, seed: 1, change: (40, 20)).fullBatchRate(70..<90) >= 16)
    }

    private let unlimited = SimulatedLimiter(.bucket(seconds: 1), rate: 1e6, .unavailable)

    @Test("the 503 of one dead server in three is not taken for a limit") func deadServer() {
        let usual = LimitedRun(unlimited, seconds: 10, seed: 1).goodput(0..<10)
        let run = LimitedRun(unlimited, seconds: 20, seed: 1) { _, random in Int.random(in: 0..<3, using: &random) == 0
        }
        #expect(run.goodput(0..<20) >= 0.6 * usual)
    }

    @Test("after a load balancer's outage, the full pace returns within a second", arguments: [1, 3, 10, 100])
    func outage(length: Double) {
        let run = LimitedRun(unlimited, seconds: 8 + length, seed: 1) { second, _ in (5..<5 + length).contains(second) }
        #expect(run.goodput(6 + length..<8 + length) >= 0.9 * run.goodput(1..<5))
    }

    @Test("a second outage is not taken for a limit") func crashLoop() {
        let run = LimitedRun(unlimited, seconds: 35, seed: 1) { second, _ in
            (2..<12).contains(second) || (17..<32).contains(second)
        }
        #expect(run.goodput(33..<35) >= 0.9 * run.goodput(1..<2))
    }
}
