import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore

/// A receiver that serves a limited number of entries per second, in the order of their arrival.
///
/// It serves them even after the sender has stopped waiting for the answer. Such receivers made the senders of
/// scylla#7886 repeat their requests for ever.
private struct SimulatedReceiver {
    /// The entries per second, each from a given second on; the first one is from 0.
    var capacities: [(from: Int, entriesPerSecond: Double)]
    /// Whether it refuses at once what it cannot serve at that moment, instead of serving it late.
    var sheds = false
    private var busyUntil = 0.0

    init(_ capacities: [(from: Int, entriesPerSecond: Double)], sheds: Bool = false) {
        self.capacities = capacities
        self.sheds = sheds
    }

    /// The time of the answer to a batch that arrives at `now`; nil if the batch is refused.
    mutating func answer(_ entries: Int, at now: Double) -> Double? {
        let capacity = capacities.last { Double($0.from) * 1000 <= now }?.entriesPerSecond ?? 1
        let work = Double(entries) * 1000 / capacity
        if sheds {
            // A token bucket with the capacity of one second.
            guard max(now, busyUntil) + work <= now + 1000 else { return nil }
            busyUntil = max(now, busyUntil) + work
            return now + 1
        }
        busyUntil = max(now, busyUntil) + work
        return busyUntil
    }
}

/// A load balancer, one of whose servers is down: the requests that it gives to that server fail.
private struct DeadServer {
    /// One request in this many reaches the dead server: exactly, or on average.
    var oneIn: Int
    var isRegular: Bool
    /// The time until the load balancer reports the failure.
    var milliseconds = 1.0

    func gets(_ request: Int, _ random: inout SplitMix64) -> Bool {
        isRegular ? request % oneIn == 0 : Int.random(in: 0..<oneIn, using: &random) == 0
    }
}

/// The results of a sender and a receiver in simulated time.
private struct SimulatedRun {
    /// The number of entries that were acknowledged in each second.
    var delivered: [Int]
    /// The batch and the rate before and after each failure.
    var failures: [(before: (batch: Double, rate: Double?), after: (batch: Double, rate: Double?))] = []

    /// The part of a capacity that was delivered in some seconds.
    func goodput(_ seconds: Range<Int>, of capacity: Double) -> Double {
        Double(delivered[seconds].reduce(0, +)) / (capacity * Double(seconds.count))
    }
}

/// Simulates a sender and a receiver; if `adapts` is false, the sender never changes its batch.
///
/// `outage`: The seconds in which the receiver cannot be reached; a heartbeat then ends the wait of the sender.
private func simulate(
    _ settings: ReplaySettings,
    _ receiver: SimulatedReceiver,
    seconds: Int,
    seed: UInt64,
    adapts: Bool = true,
    outage: Range<Int> = 0..<0,
    deadServer: DeadServer? = nil,
    change: (second: Int, settings: ReplaySettings)? = nil
) -> SimulatedRun {
    var random = SplitMix64(seed: seed)
    var receiver = receiver
    var pace = CongestionControl(settings)
    var outcome = SimulatedRun(delivered: Array(repeating: 0, count: seconds))
    var now = 0.0
    let end = Double(seconds) * 1000
    var requests = 0
    while now < end {
        if let change, now >= Double(change.second) * 1000 { pace.set(change.settings) }
        let allowance = pace.allowance(at: Int64(now))
        // Like the service, read the settings at least every quarter of a second.
        if adapts, allowance.waitMilliseconds > 0 {
            now += Double(min(allowance.waitMilliseconds, 250))
            continue
        }
        let entries = adapts ? allowance.entries : Int(settings.batchEntriesMax)
        pace.chargeRateLimits(entries: entries, bytes: entries, at: Int64(now))
        if outage.contains(Int(now / 1000)) {
            pace.recordUnreachable()
            let wait = Double(Int64.random(in: 0...pace.backoffMaxMilliseconds, using: &random))
            now = min(now + 1 + wait, Double(outage.upperBound) * 1000)
            continue
        }
        requests += 1
        if let deadServer, deadServer.gets(requests, &random) {
            now += deadServer.milliseconds
            pace.recordFailure(at: Int64(now))
            now += Double(Int64.random(in: 0...pace.backoffMaxMilliseconds, using: &random))
            continue
        }
        let answer = receiver.answer(entries, at: now)
        let deadline = now + Double(pace.settings.timeoutMilliseconds)
        if let answer, answer <= deadline {
            pace.succeeded(entries: entries, after: Int64(answer - now), at: Int64(answer))
            now = max(answer, now + 0.1)
            if now < end { outcome.delivered[Int(now / 1000)] += entries }
            continue
        }
        now = answer == nil ? now + 1 : deadline
        let before = (pace.batch, pace.rate)
        pace.recordFailure(at: Int64(now))
        outcome.failures.append((before, (pace.batch, pace.rate)))
        now += Double(Int64.random(in: 0...pace.backoffMaxMilliseconds, using: &random))
    }
    return outcome
}

@Suite("The pace of a replay", .throttled) struct CongestionControlTests {
    @Test(
        "a replay uses at least 80 % of a region's capacity within 30 seconds, and continues to do so",
        arguments: [20, 100, 1000, 20_000],
        [200, 1000, 5000] as [UInt32]
    )
    func goodput(capacity: Double, timeout: UInt32) {
        for seed in 1...5 as ClosedRange<UInt64> {
            for batch in [256, 4096] as [UInt32] {
                let settings = ReplaySettings(batchEntriesMax: batch, timeoutMilliseconds: timeout)
                let outcome = simulate(settings, SimulatedReceiver([(0, capacity)]), seconds: 120, seed: seed)
                let comment: Comment = "batch \(batch), seed \(seed): \(outcome.delivered)"
                #expect(outcome.goodput(0..<30, of: capacity) >= 0.8, comment)
                for start in stride(from: 20, to: 120, by: 20) {
                    #expect(outcome.goodput(start..<(start + 20), of: capacity) >= 0.8, comment)
                }
            }
        }
    }

    @Test("in the same simulation, a sender that does not adapt delivers nothing to a slow region")
    func livelock() {
        let settings = ReplaySettings(batchEntriesMax: 256, timeoutMilliseconds: 1000)
        let outcome = simulate(settings, SimulatedReceiver([(0, 100)]), seconds: 120, seed: 1, adapts: false)
        #expect(outcome.goodput(0..<120, of: 100) == 0)
    }

    @Test(
        "a replay follows a region that becomes ten times slower, and then faster again",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func brownout(seed: UInt64) {
        let settings = ReplaySettings(batchEntriesMax: 1024, timeoutMilliseconds: 1000)
        let receiver = SimulatedReceiver([(0, 1000), (30, 100), (90, 1000)])
        let outcome = simulate(settings, receiver, seconds: 150, seed: seed)
        let comment: Comment = "\(outcome.delivered)"
        #expect(outcome.goodput(60..<90, of: 100) >= 0.8, comment)
        #expect(outcome.goodput(120..<150, of: 1000) >= 0.8, comment)
    }

    @Test(
        "a replay stays near the rate of a region that refuses everything above it",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func shedding(seed: UInt64) {
        let settings = ReplaySettings(batchEntriesMax: 256, timeoutMilliseconds: 1000)
        let outcome = simulate(settings, SimulatedReceiver([(0, 1000)], sheds: true), seconds: 120, seed: seed)
        #expect(outcome.goodput(0..<30, of: 1000) >= 0.8, "\(outcome.delivered)")
        #expect(outcome.goodput(30..<120, of: 1000) >= 0.8, "\(outcome.delivered)")
    }

    @Test("a region that refuses everything above its rate is found to be overloaded, and refuses little then")
    func overload() {
        for capacity in [1000, 20_000] as [Double] {
            for seed in 1...5 as ClosedRange<UInt64> {
                let region = SimulatedReceiver([(0, capacity)], sheds: true)
                let run = simulate(.standard, region, seconds: 60, seed: seed)
                let comment: Comment = "\(capacity) a second, seed \(seed): \(run.failures.count) failures"
                #expect(run.goodput(5..<60, of: capacity) >= 0.9, comment)
                #expect(run.failures.count < 60 * 25, comment)
            }
        }
    }

    @Test(
        "a region that was unreachable gets at least 80 % of its old rate within three seconds",
        arguments: [100, 1000, 20_000],
        [1, 10, 50, 600]
    )
    func outage(capacity: Double, length: Int) {
        for seed in 1...5 as ClosedRange<UInt64> {
            for sheds in [false, true] {
                let end = 40 + length
                let run = simulate(
                    ReplaySettings(batchEntriesMax: 256, timeoutMilliseconds: 1000),
                    SimulatedReceiver([(0, capacity)], sheds: sheds),
                    seconds: end + 10,
                    seed: seed,
                    outage: 40..<end
                )
                let old = Double(run.delivered[20..<40].reduce(0, +)) / 20
                let comment: Comment = "seed \(seed), sheds \(sheds): \(run.delivered)"
                #expect(run.delivered[41..<end].allSatisfy { $0 == 0 }, comment)
                #expect(run.goodput(end..<(end + 3), of: old) >= 0.8, comment)
                #expect(run.goodput(end..<(end + 10), of: old) >= 0.8, comment)
            }
        }
    }

    @Test("after an outage the first batch is small, and a region that fails then gets half of it") func probe() {
        var pace = CongestionControl(ReplaySettings(batchEntriesMax: 256))
        for _ in 0..<10 { pace.succeeded(entries: pace.allowance(at: 0).entries, after: 1, at: 0) }
        for _ in 0..<10 { pace.recordUnreachable() }
        #expect(pace.allowance(at: 0).entries == 16)
        #expect(pace.rate == nil)
        var back = pace
        back.succeeded(entries: 16, after: 1, at: 0)
        #expect(back.allowance(at: 0).entries == 256)
        pace.recordFailure(at: 0)
        #expect(pace.allowance(at: 0).entries == 8)
        #expect(pace.rate != nil)
    }

    @Test(
        "a region with one of three servers down gets its writes at a third of its usual speed or more",
        arguments: [1000, 20_000, 100_000],
        [true, false]
    )
    func deadServer(capacity: Double, isRegular: Bool) {
        for seed in 1...5 as ClosedRange<UInt64> {
            let run = simulate(
                .standard,
                SimulatedReceiver([(0, capacity)]),
                seconds: 60,
                seed: seed,
                deadServer: DeadServer(oneIn: 3, isRegular: isRegular)
            )
            #expect(run.goodput(0..<10, of: capacity) >= 0.33, "seed \(seed): \(run.delivered)")
            #expect(run.goodput(0..<60, of: capacity) >= 0.4, "seed \(seed): \(run.delivered)")
        }
    }

    @Test("a dead server that takes seconds to fail does not shrink the batches", arguments: [1000, 10_000])
    func slowlyDead(milliseconds: Double) {
        let run = simulate(
            .standard,
            SimulatedReceiver([(0, 100_000)]),
            seconds: 300,
            seed: 1,
            deadServer: DeadServer(oneIn: 3, isRegular: true, milliseconds: milliseconds)
        )
        // At most two full batches arrive between two failures.
        #expect(run.goodput(100..<300, of: 512_000 / milliseconds) >= 0.6, "\(run.delivered)")
    }

    @Test("after a failure, the old pace returns with the next answer, unless that is late or the region is overloaded")
    func returns() {
        var pace = CongestionControl(.standard)
        for _ in 0..<10 { pace.succeeded(entries: pace.allowance(at: 0).entries, after: 10, at: 0) }
        for _ in 0..<3 { pace.recordFailure(at: 0) }
        #expect(pace.batch == 32 && pace.rate != nil)
        var (late, overloaded) = (pace, pace)
        pace.succeeded(entries: 32, after: 10, at: 0)
        #expect(pace.batch == 256 && pace.rate == nil)
        // The old batch would take 16 seconds, more than half of the timeout.
        late.succeeded(entries: 32, after: 2000, at: 0)
        #expect(late.batch < 128 && late.rate != nil)
        overloaded.recordFailure(at: 0, isOverloaded: true)
        overloaded.succeeded(entries: 16, after: 10, at: 0)
        #expect(overloaded.batch < 128 && overloaded.rate != nil)
    }

    @Test("each failure halves the batch and the rate", arguments: [20, 100, 5000])
    func halving(capacity: Double) {
        let settings = ReplaySettings(batchEntriesMax: 4096, timeoutMilliseconds: 100)
        let receiver = SimulatedReceiver([(0, 100_000), (5, capacity), (10, 100_000), (15, 0.001)])
        let failures = simulate(settings, receiver, seconds: 60, seed: 3).failures
        #expect(failures.count >= 10)
        for (before, after) in failures {
            #expect(after.batch == max(1, (before.batch / 2).rounded(.down)))
            if let rate = before.rate { #expect((after.rate ?? .infinity) <= max(100_000 / 32, rate / 2)) }
        }
    }

    @Test("a new rate takes effect within a second, slower or faster") func newRate() {
        let slow = ReplaySettings(batchEntriesMax: 256, entriesPerSecondMax: 50)
        let fast = ReplaySettings(batchEntriesMax: 256, entriesPerSecondMax: 5000)
        let receiver = SimulatedReceiver([(0, 1_000_000)])
        let slower = simulate(fast, receiver, seconds: 20, seed: 1, change: (10, slow)).delivered
        #expect(slower[2..<10].allSatisfy { (4500...5500).contains($0) }, "\(slower)")
        #expect(slower[11...].allSatisfy { (0...100).contains($0) } && slower[11...].reduce(0, +) >= 400, "\(slower)")
        let faster = simulate(slow, receiver, seconds: 20, seed: 1, change: (10, fast)).delivered
        #expect(faster[..<10].reduce(0, +) <= 550, "\(faster)")
        #expect(faster[11...].allSatisfy { (4500...5500).contains($0) }, "\(faster)")
    }

    @Test("a replay keeps to a limit on bytes per second") func byteRate() {
        var pace = CongestionControl(ReplaySettings(batchBytesMax: 1000, bytesPerSecondMax: 2000))
        var now: Int64 = 0
        var sent = 0
        while now < 10_000 {
            let allowance = pace.allowance(at: now)
            guard allowance.waitMilliseconds == 0 else {
                now += allowance.waitMilliseconds
                continue
            }
            #expect(allowance.bytes == 1000)
            pace.chargeRateLimits(entries: 1, bytes: allowance.bytes, at: now)
            sent += allowance.bytes
        }
        #expect((20_000...21_000).contains(sent))
    }

    @Test("the longest wait doubles with each failure, within its limits") func backoff() {
        var pace = CongestionControl(ReplaySettings(backoffBaseMilliseconds: 100, backoffMaxMilliseconds: 3000))
        var waits: [Int64] = []
        for _ in 0..<8 {
            pace.recordFailure(at: 0)
            waits.append(pace.backoffMaxMilliseconds)
        }
        #expect(waits == [100, 200, 400, 800, 1600, 3000, 3000, 3000])
        // After an answer, the first waits are as short as that one, because another server may answer.
        pace.succeeded(entries: 1, after: 7, at: 0)
        for longest in [7, 14, 28] as [Int64] {
            pace.recordFailure(at: 0)
            #expect(pace.backoffMaxMilliseconds == longest)
        }
        pace.recordFailure(at: 0, isOverloaded: true)
        #expect(pace.backoffMaxMilliseconds == 800)
    }
}
