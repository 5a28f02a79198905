import Holdfast
import HoldfastPlatform
import HoldfastTesting
import Synchronization
import TestSupport
import Testing

@testable import HoldfastCore

private let region: RegionID = "eu-west-1"

private struct Refusal: Error {}

/// The long waits of a region that has been away for a while.
private let patient = ReplaySettings(backoffBaseMilliseconds: 30_000, backoffMaxMilliseconds: 30_000)

@Suite("The return of a region", .timeout(minutes: 10), .throttled) struct ReplayReturnTests {
    /// What ends the wait after a failed send.
    enum Sign: CaseIterable { case heartbeat, retry, pause, settings }

    private static func give(
        _ sign: Sign,
        _ controller: RegionFailoverController,
        _ service: ReplayService
    ) async throws {
        switch sign {
        case .heartbeat: try await controller.heartbeat(region)
        case .retry: service.retryNow(region)
        case .pause: try await controller.pause(region, until: controller.now.advanced(by: 1000))
        case .settings:
            try await controller.setReplaySettings(ReplaySettings(backoffMaxMilliseconds: 20_000), for: region)
        }
    }

    /// Moves the time forward until a condition holds, with a heartbeat of the region every second.
    private func advance(
        _ time: SteppedTime,
        _ controller: RegionFailoverController,
        until isSo: () async throws -> Bool
    ) async throws {
        var next = time.elapsedMilliseconds
        try await time.advance {
            if time.elapsedMilliseconds >= next {
                next += 1000
                try await controller.heartbeat(region)
            }
            return try await isSo()
        }
    }

    @Test(
        "after an outage of 50 seconds, 6,000 entries begin to arrive within a quarter of a second, and at the old rate",
        arguments: [Sign.heartbeat, .retry]
    )
    func returns(sign: Sign) async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        let received = Received()
        let isAway = Atomic(false)
        let sizes = Lock<[Int]>([])
        let sink: ReplaySink = { batch in
            sizes.withLock { $0.append(batch.entries.count) }
            if isAway.load(ordering: .relaxed) { throw RegionUnavailable("connection refused", isUnreachable: true) }
            received.take(batch)
        }
        try await shipping(controller, sink) { service in
            try await controller.append((1...2000).map { write($0) }, to: region)
            try await until { try await controller.pendingCount(for: region) == 0 }
            isAway.store(true, ordering: .relaxed)
            try await controller.append((2001...8000).map { write($0) }, to: region)
            let start = time.elapsedMilliseconds
            try await time.advance { time.elapsedMilliseconds >= start + 50_000 }
            isAway.store(false, ordering: .relaxed)
            let back = time.elapsedMilliseconds
            let tried = sizes.withLock { $0.count }
            try await Self.give(sign, controller, service)
            try await time.advance { received.all.count > 2000 }
            #expect(time.elapsedMilliseconds - back <= 250)
            try await time.advance { try await controller.pendingCount(for: region) == 0 }
            #expect(time.elapsedMilliseconds - back <= 500)
            // A small batch comes first, and then those from before the outage.
            #expect(sizes.withLock { $0[tried...].prefix(3) } == [16, 256, 256])
        }
        #expect(received.sequences == Array(1...8000))
        await controller.close()
    }

    @Test(
        "a heartbeat, a retry, the end of a pause and new settings end the wait for an overloaded region",
        arguments: Sign.allCases
    )
    func overloaded(sign: Sign) async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        try await controller.setReplaySettings(patient, for: region)
        try await controller.append((1...3).map { write($0) }, to: region)
        let received = Received()
        let isAway = Atomic(true)
        let sink: ReplaySink = { batch in
            if isAway.load(ordering: .relaxed) { throw RegionUnavailable("503") }
            received.take(batch)
        }
        try await shipping(controller, sink) { service in
            try await time.advance { service.status(of: region)?.failures ?? 0 >= 3 }
            isAway.store(false, ordering: .relaxed)
            let back = time.elapsedMilliseconds
            try await Self.give(sign, controller, service)
            try await time.advance { !received.all.isEmpty }
            #expect(time.elapsedMilliseconds - back <= (sign == .pause ? 1250 : 250))
        }
        await controller.close()
    }

    @Test("a heartbeat does not end a wait that the region has asked for, but a person does", arguments: [false, true])
    func retryAfter(isPerson: Bool) async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        try await controller.append([write(1)], to: region)
        let sends = Lock(0)
        let received = Received()
        let sink: ReplaySink = { batch in
            let isFirst = sends.withLock {
                $0 += 1
                return $0 == 1
            }
            if isFirst { throw RegionUnavailable("429", retryAfterMilliseconds: 60_000) }
            received.take(batch)
        }
        try await shipping(controller, sink) { service in
            try await until { service.status(of: region)?.failures == 1 }
            let start = time.elapsedMilliseconds
            if isPerson { service.retryNow(region) }
            try await advance(time, controller) { !received.all.isEmpty }
            let waited = time.elapsedMilliseconds - start
            #expect(isPerson ? waited <= 250 : (60_000...60_250).contains(waited))
        }
        await controller.close()
    }

    @Test("heartbeats do not use up the attempts for an entry that the region refuses") func refused() async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        var settings = patient
        settings.attemptsMax = 1000
        try await controller.setReplaySettings(settings, for: region)
        try await controller.append([write(1)], to: region)
        let sends = Lock(0)
        let sink: ReplaySink = { _ in
            sends.withLock { $0 += 1 }
            throw Refusal()
        }
        try await shipping(controller, sink) { _ in
            try await advance(time, controller) { time.elapsedMilliseconds >= 60_000 }
        }
        // One wait takes 15 seconds on average.
        #expect((1...15).contains(sends.withLock { $0 }))
        await controller.close()
    }

    @Test("a heartbeat replaces an attempt to connect that began while the region was away") func hanging() async throws
    {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        try await controller.append([write(1)], to: region)
        let sends = Lock(0)
        let received = Received()
        let sink: ReplaySink = { batch in
            let number = sends.withLock {
                $0 += 1
                return $0
            }
            if number == 1 { throw RegionUnavailable("no route", isUnreachable: true) }
            if number == 2 { try await time.sleep(milliseconds: .max) }
            received.take(batch)
        }
        try await shipping(controller, sink) { _ in
            try await time.advance { sends.withLock { $0 } == 2 }
            let back = time.elapsedMilliseconds
            try await controller.heartbeat(region)
            try await until { !received.all.isEmpty }
            #expect(time.elapsedMilliseconds == back)
        }
        await controller.close()
    }

    // MARK: Deliveries as heartbeats

    @Test("a delivery changes the state of a region as a heartbeat does") func heartbeats() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        func state(_ region: RegionID) throws -> String {
            "\(try controller.role(of: region).rawValue) \(try controller.state(of: region).rawValue)"
        }
        // The first region has been demoted, and all are silent.
        try await controller.demoteAndPromote("us-east-1")
        deployment.time.advance(milliseconds: 20_000)
        try await controller.tick()
        for region in ["us-east-1", "ap-northeast-1"] as [RegionID] {
            let received = Received()
            let sink: ReplaySink = { received.take($0) }
            var states = [try state(region)]
            try await shipping(controller, to: region, sink) { _ in
                for sequence in 1...3 as ClosedRange<UInt64> {
                    let seen = controller.statuses.first { $0.region == region }?.lastSeen
                    deployment.time.advance(milliseconds: 200)
                    try await controller.append([write(sequence)], to: region)
                    try await until { controller.statuses.first { $0.region == region }?.lastSeen != seen }
                    states.append(try state(region))
                }
            }
            let isDemoted = region == "us-east-1"
            let expected =
                isDemoted
                ? ["failed", "recovering", "recovering", "recovering"]
                : ["suspect", "recovering", "healthy", "healthy"]
            #expect(states == expected.map { (isDemoted ? "demotedPrimary " : "secondary ") + $0 })
        }
        // An acknowledgement by hand can come from a person who skips entries.
        try await controller.append([write(1)], to: "eu-west-1")
        let seen = controller.statuses.first { $0.region == "eu-west-1" }?.lastSeen
        deployment.time.advance(milliseconds: 1000)
        try await controller.acknowledge("eu-west-1", through: 1)
        #expect(controller.statuses.first { $0.region == "eu-west-1" }?.lastSeen == seen)
        await controller.close()
    }

    // MARK: The wait

    @Test("heartbeats shorten the waits for an overloaded region less and less, and for an unreachable one to a second")
    func spacing() {
        for isUnreachable in [false, true] {
            let unavailable = RegionUnavailable("away", isUnreachable: isUnreachable)
            var wait = ReplayWait()
            var waits: [Int64] = []
            for _ in 0..<8 {
                wait.begin(30_000, for: unavailable, at: 1000)
                wait.shortenAfterHeartbeat()
                waits.append(wait.end - 1000)
            }
            let expected: [Int64] =
                isUnreachable
                ? [0, 1000, 1000, 1000, 1000, 1000, 1000, 1000]
                : [0, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]
            #expect(waits == expected)
            wait.succeeded()
            wait.begin(30_000, for: unavailable, at: 1000)
            wait.shortenAfterHeartbeat()
            #expect(wait.end == 1000)
        }
    }
}
