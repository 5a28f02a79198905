import HoldfastPlatform
import HoldfastTesting
import Synchronization
import TestSupport
import Testing

@testable import Holdfast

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

/// A region that accepts one request in two seconds, whether that is a batch or a probe.
private final class LimitedTarget: ReplayTarget {
    let received = Received()
    /// The number of probes since the first refusal.
    let probes = Atomic(0)
    private let state = Mutex((acceptedAt: Int64.min / 2, hasRefused: false))
    private let time: ManualTime
    private let retryAfter: Int64

    init(_ time: ManualTime, retryAfter: Int64) { (self.time, self.retryAfter) = (time, retryAfter) }

    private func admits() -> Bool {
        state.withLock { state in
            let isAdmitted = time.elapsedMilliseconds - state.acceptedAt >= 2000
            if isAdmitted { state.acceptedAt = time.elapsedMilliseconds }
            return isAdmitted
        }
    }

    func send(_ batch: ReplayBatch) async throws {
        guard !admits() else { return received.take(batch) }
        state.withLock { $0.hasRefused = true }
        throw RegionUnavailable("429", retryAfterMilliseconds: retryAfter)
    }

    func probe() {
        if state.withLock({ $0.hasRefused }) { probes.add(1, ordering: .relaxed) }
        _ = admits()
    }
}

/// A region that answers its probes, and whose load balancer refuses every batch with 503 and a long delay.
private struct DelayingTarget: ReplayTarget {
    let probed: @Sendable () -> Void

    func send(_ batch: ReplayBatch) throws {
        var refusal = RegionUnavailable("503", retryAfterMilliseconds: 60_000)
        refusal.mayBeDown = true
        throw refusal
    }

    func probe() { probed() }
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
        let time = SteppedTime()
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
            let begun = time.elapsedMilliseconds
            target.isAway.store(false, ordering: .relaxed)
            try await time.advance(tasks: 2) { !target.received.all.isEmpty }
            #expect(time.elapsedMilliseconds - begun < 1000)
            service.shutDown()
            try await running.value
            #expect(target.received.sequences == [sequence])
        }
        await controller.close()
    }

    @Test("a region that limits its requests gets batches instead of probes, and is not suspect", arguments: [0, 3000])
    func limited(retryAfter: Int64) async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(suspectAfterMilliseconds: 1000, source: time)
        let controller = deployment.controller
        try await controller.append((1...2000).map { write($0) }, to: region)
        let target = LimitedTarget(time.manual, retryAfter: retryAfter)
        let service = ReplayService(controller, sinks: [region: target])
        let running = Task { try await service.run() }
        for second in 1...20 as ClosedRange<Int64> {
            let end = time.elapsedMilliseconds + 1000
            try await time.advance(tasks: 2) {
                time.elapsedMilliseconds >= end || target.received.sequences.count > 1100
            }
            guard target.received.sequences.count <= 1100 else { break }
            // The heartbeat is recorded by a task of its own.
            try await until {
                controller.statuses.contains {
                    $0.region == region && controller.now.milliseconds(since: $0.lastSeen) < 1000
                }
            }
            #expect(try await controller.tick().allSatisfy { $0.region != region }, "second \(second)")
        }
        #expect(target.received.sequences.count > 1100)
        #expect(target.probes.load(ordering: .relaxed) <= 1)
        service.shutDown()
        try await running.value
        await controller.close()
    }

    @Test("a refusal that may mean an outage does not stop the probes") func mayBeDown() async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(suspectAfterMilliseconds: 1000, source: time)
        try await deployment.controller.append([write(1)], to: region)
        let probes = Lock(0)
        let target = DelayingTarget { probes.withLock { $0 += 1 } }
        let service = ReplayService(deployment.controller, sinks: [region: target])
        let running = Task { try await service.run() }
        let begun = time.elapsedMilliseconds
        try await time.advance(tasks: 2) { probes.withLock { $0 } > 4 }
        // Each response suspends the probes for a few seconds, which leaves the next requests to the batch.
        #expect((5000..<20_000).contains(time.elapsedMilliseconds - begun))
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
