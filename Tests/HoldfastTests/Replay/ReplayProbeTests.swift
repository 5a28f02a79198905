import Holdfast
import HoldfastPlatform
import HoldfastTesting
import Synchronization
import TestSupport
import Testing

@testable import HoldfastCore

private let region: RegionID = "eu-west-1"

/// A region that can be away: then it answers no probe, and a send hangs until it is cancelled, or fails at once.
private final class Target: ReplayTarget {
    let received = Received()
    let isAway = Atomic(false)
    private let asked = Atomic(0)
    private let time: ManualTime
    private let failsAtOnce: Bool

    init(_ time: ManualTime, failsAtOnce: Bool = false) { (self.time, self.failsAtOnce) = (time, failsAtOnce) }

    /// The number of probes.
    var probes: Int { asked.load(ordering: .acquiring) }

    func send(_ batch: ReplayBatch) async throws {
        if isAway.load(ordering: .relaxed) {
            if failsAtOnce { throw RegionUnavailable("no route", isUnreachable: true) }
            try await time.sleep(milliseconds: .max)
        }
        received.take(batch)
    }

    func probe() async throws {
        defer { asked.add(1, ordering: .acquiringAndReleasing) }
        if isAway.load(ordering: .relaxed) { throw RegionUnavailable("no route") }
    }
}

/// A region whose limiter refuses every request except the first probe.
private final class LimitedTarget: ReplayTarget {
    let probes = Lock(0)
    private let refusal: RegionUnavailable

    init(status: Int, retryAfter: Int64?) {
        var refusal = RegionUnavailable("\(status)", retryAfterMilliseconds: retryAfter)
        refusal.isSignOfLife = status == 429
        refusal.mayBeLimit = status == 503
        self.refusal = refusal
    }

    func send(_ batch: ReplayBatch) throws { throw refusal }

    func probe() throws {
        let isFirst = probes.withLock { count in
            count += 1
            return count == 1
        }
        if !isFirst, !refusal.isSignOfLife { throw refusal }
    }
}

@Suite("The probes of a replay", .timeout(minutes: 10), .throttled) struct ReplayProbeTests {
    @Test("a region that answers is never suspect, though its queue is empty and nobody sends heartbeats")
    func idle() async throws {
        let deployment = try await Deployment(suspectAfterMilliseconds: 4000)
        let (controller, time) = (deployment.controller, deployment.time)
        let target = Target(time)
        let service = ReplayService(controller, sinks: [region: target])
        let running = Task { try await service.run() }
        for _ in 0..<20 {
            time.advance(milliseconds: 1000)
            try await until { controller.statuses.first { $0.region == region }?.lastSeen == controller.now }
            #expect(try await controller.tick().allSatisfy { $0.region != region })
        }
        // Once the region is away, it becomes suspect.
        target.isAway.store(true, ordering: .relaxed)
        for _ in 0..<5 { time.advance(milliseconds: 1000) }
        #expect(try await controller.tick().contains { $0.region == region && $0.kind == .suspect })
        service.shutDown()
        try await running.value
        await controller.close()
    }

    @Test("a region that was away answers a probe within a second of its return, and gets its writes without a wait")
    func back() async throws {
        let time = SteppedTime(napMillisecondsMax: 1000)
        let deployment = try await Deployment(suspectAfterMilliseconds: 60_000, source: time)
        let controller = deployment.controller
        // The wait after a failure is random, up to five seconds. Without probes, one of the outages would end late.
        let settings = ReplaySettings(backoffBaseMilliseconds: .max, backoffMaxMilliseconds: .max)
        try await controller.setReplaySettings(settings, for: region)
        for sequence in 1...8 as ClosedRange<UInt64> {
            let target = Target(time.manual, failsAtOnce: true)
            target.isAway.store(true, ordering: .relaxed)
            try await controller.append([write(sequence)], to: region)
            let service = ReplayService(controller, sinks: [region: target])
            let running = Task { try await service.run() }
            // The two tasks are the replay and the probes.
            try await time.advance(tasks: 2) { target.probes > 4 }
            try await until { time.areAsleep(tasks: 2) }
            target.isAway.store(false, ordering: .relaxed)
            // The clock then stands still, because further steps could overtake the probe's response.
            time.manual.advance(milliseconds: 999)
            try await until { !target.received.all.isEmpty }
            service.shutDown()
            try await running.value
            #expect(target.received.sequences == [sequence])
        }
        await controller.close()
    }

    /// The times of the probes in the first `milliseconds` of an outage, with a deadline of 20 seconds.
    private func failingProbes(for milliseconds: Int64, retryAfter: Int64? = nil) -> [Int64] {
        var schedule = ProbeSchedule(heardAt: 0)
        var times: [Int64] = []
        var now: Int64 = 0
        while now < milliseconds {
            times.append(now)
            schedule.yield(milliseconds: retryAfter, at: now)
            schedule.recordFailure(retryAfterMilliseconds: retryAfter, at: now)
            now = schedule.nextProbe(after: now, suspectAfter: 20_000, at: now)
        }
        return times
    }

    @Test("failing probes are under a second apart for ten seconds, and then back off to the idle interval")
    func backoff() {
        let times = failingProbes(for: 60_000)
        let gaps = zip(times, times.dropFirst()).map { (after: $0, length: $1 - $0) }
        #expect(gaps.allSatisfy { $0.length < 1000 || $0.after > 10_000 }, "\(times)")
        #expect(gaps.allSatisfy { $0.length == 5000 || $0.after < 20_000 }, "\(times)")
        #expect(times.contains { (18_000..<20_000).contains($0) }, "None comes shortly before the deadline: \(times)")
        #expect((30...40).contains(times.count), "\(times)")
    }

    @Test("during a Retry-After, probes come only while they can avert the suspicion") func retryAfter() {
        let times = failingProbes(for: 90_000, retryAfter: 60_000)
        #expect(times == [0, 10_000, 15_000, 17_500, 18_750, 79_250])
    }

    @Test(
        "while a batch waits for a limit, probes are rare, and only a 429 keeps the region from becoming suspect",
        arguments: [(429, 0, 0), (429, 12_000, 0), (429, 60_000, 2), (503, nil, 4), (503, 60_000, 4)]
            as [(Int, Int64?, Int)]
    )
    func limited(status: Int, retryAfter: Int64?, probes: Int) async throws {
        let time = SteppedTime(napMillisecondsMax: 1000)
        let deployment = try await Deployment(suspectAfterMilliseconds: 16_000, source: time)
        let controller = deployment.controller
        let target = LimitedTarget(status: status, retryAfter: retryAfter)
        let service = ReplayService(controller, sinks: [region: target])
        let running = Task { try await service.run() }
        let start = time.elapsedMilliseconds
        try await until { target.probes.withLock { $0 } == 1 }
        try await controller.append([write(1)], to: region)
        try await until { service.status(of: region)?.failures ?? 0 > 0 }
        try await time.advance(tasks: 2) { time.elapsedMilliseconds >= start + 18_000 }
        #expect(target.probes.withLock { $0 } == 1 + probes)
        let isSuspect = try await controller.tick().contains { $0.region == region && $0.kind == .suspect }
        #expect(isSuspect == (status == 503))
        service.shutDown()
        try await running.value
        await controller.close()
    }

    @Test("the retries after a 429 leave no room for a probe, even if suspectAfter is short") func shortDeadline()
        async throws
    {
        let time = SteppedTime(napMillisecondsMax: 1000)
        let deployment = try await Deployment(suspectAfterMilliseconds: 6000, source: time)
        let target = LimitedTarget(status: 429, retryAfter: 0)
        let service = ReplayService(deployment.controller, sinks: [region: target])
        let running = Task { try await service.run() }
        try await until { target.probes.withLock { $0 } == 1 }
        try await deployment.controller.append([write(1)], to: region)
        try await until { service.status(of: region)?.failures ?? 0 > 0 }
        try await time.advance(tasks: 2) { service.status(of: region)?.failures ?? 0 > 20 }
        #expect(target.probes.withLock { $0 } == 1)
        service.shutDown()
        try await running.value
        await deployment.controller.close()
    }

    @Test("a send that hangs since an outage begins again as soon as the region answers") func hanging() async throws {
        let deployment = try await Deployment(suspectAfterMilliseconds: 4000)
        let (controller, time) = (deployment.controller, deployment.time)
        // Only the probes can end the send.
        try await controller.setReplaySettings(ReplaySettings(timeoutMilliseconds: .max), for: region)
        let target = Target(time)
        let service = ReplayService(controller, sinks: [region: target])
        let running = Task { try await service.run() }
        try await until { target.probes == 1 }
        target.isAway.store(true, ordering: .relaxed)
        try await controller.append([write(1)], to: region)
        try await until({ target.probes >= 20 }, step: { time.advance(milliseconds: 100) })
        #expect(target.received.all.isEmpty)
        target.isAway.store(false, ordering: .relaxed)
        try await until({ !target.received.all.isEmpty }, step: { time.advance(milliseconds: 100) })
        service.shutDown()
        try await running.value
        #expect(target.received.sequences == [1])
        await controller.close()
    }
}
