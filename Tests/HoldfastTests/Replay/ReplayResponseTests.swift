import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

private let region: RegionID = "eu-west-1"

private struct Refusal: Error, CustomStringConvertible {
    var description: String
}

@Suite("Answers of a region", .throttled) struct ReplayResponseTests {
    private func queue(_ controller: RegionFailoverController) async throws -> QueueStatistics {
        try #require(try await controller.statistics().first { $0.region == region })
    }

    @Test("a replay pauses if the region has another address, and blames no entry") func misdirected() async throws {
        let deployment = try await Deployment(source: SystemTime())
        let controller = deployment.controller
        let settings = ReplaySettings(backoffBaseMilliseconds: 1, attemptsMax: 1, exhaustion: .park)
        try await controller.setReplaySettings(settings, for: region)
        try await controller.append((1...5).map { write($0) }, to: region)
        let sink: ReplaySink = { _ in throw ReplayMisdirected("it has moved to elsewhere") }
        try await shipping(controller, sink) { _ in try await until { try await queue(controller).isPaused } }
        let paused = try await queue(controller)
        #expect((paused.entries, paused.dead, paused.attempts) == (5, 0, 0))
        #expect(paused.pauseReason == "it has moved to elsewhere")
        await controller.close()
    }

    @Test(
        "a replay waits as long as the region asks, but for five minutes at most",
        arguments: [60_000, .max] as [Int64]
    )
    func retryAfter(milliseconds: Int64) async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        try await controller.append([write(1)], to: region)
        let first = Lock<Int64?>(nil)
        let received = Received()
        let sink: ReplaySink = { batch in
            let isFirst = first.withLock { first in
                defer { first = first ?? time.elapsedMilliseconds }
                return first == nil
            }
            guard !isFirst else { throw RegionUnavailable("overloaded", retryAfterMilliseconds: milliseconds) }
            received.take(batch)
        }
        try await shipping(controller, sink) { _ in
            try await time.advance { try await queue(controller).entries == 0 }
        }
        let waited = time.elapsedMilliseconds - (first.withLock { $0 } ?? 0)
        let asked = min(milliseconds, 300_000)
        #expect((asked..<(asked + 60_000)).contains(waited))
        #expect(received.sequences == [1])
        await controller.close()
    }

    enum Failure: CaseIterable { case tooManyRequests, unavailable, badGateway, noConnection, rejection }

    @Test("a raised backoff base is the shortest time between two attempts", arguments: Failure.allCases)
    func minimumInterval(failure: Failure) async throws {
        let time = SteppedTime()
        let deployment = try await Deployment(source: time)
        let controller = deployment.controller
        try await controller.setReplaySettings(ReplaySettings(backoffBaseMilliseconds: 8000), for: region)
        try await controller.append([write(1)], to: region)
        let attempts = Lock<[Int64]>([])
        let sink: ReplaySink = { _ in
            attempts.withLock { $0.append(time.elapsedMilliseconds) }
            var error = RegionUnavailable("\(failure)", isUnreachable: failure == .noConnection)
            error.retryAfterMilliseconds = failure == .tooManyRequests ? 0 : nil
            error.mayBeLimit = failure == .unavailable
            throw failure == .rejection ? Refusal(description: "400") : error
        }
        try await shipping(controller, sink) { _ in try await time.advance { attempts.withLock { $0.count } > 4 } }
        let times = attempts.withLock { $0 }
        #expect(zip(times, times.dropFirst()).allSatisfy { $1 - $0 >= 8000 }, "\(times)")
        await controller.close()
    }

    @Test("a replay pauses if the region refuses one entry after the other, also over restarts")
    func refusesAll() async throws {
        let deployment = try await Deployment(source: SystemTime())
        var controller = deployment.controller
        var settings = impatient
        (settings.attemptsMax, settings.exhaustion) = (1, .park)
        try await controller.setReplaySettings(settings, for: region)
        try await controller.append((1...100).map { write($0) }, to: region)
        let sink: ReplaySink = { _ in throw Refusal(description: "401: the token has expired") }
        // Each run of the service parks one entry, and the fourth one makes the replay pause.
        for parked in 1...4 as ClosedRange<UInt64> {
            try await shipping(controller, sink) { [controller] service in
                try await until {
                    let dead = try await queue(controller).dead
                    if dead >= parked { service.shutDown() }
                    return dead >= parked
                }
            }
            await controller.close()
            controller = try await RegionFailoverController.open(at: deployment.path, options: Deployment.options)
            if try await queue(controller).isPaused { break }
        }
        let paused = try await queue(controller)
        #expect((paused.isPaused, paused.dead, paused.entries) == (true, 4, 96))
        #expect(paused.pauseReason.contains("refused 4 different writes in a row"))
        #expect(try await controller.deadLetters(for: region).last?.reason == "401: the token has expired")
        // A delivery in between resets the count.
        try await controller.resume(region)
        let received = Received()
        let third: ReplaySink = { batch in
            if batch.entries.contains(where: { $0.position % 3 != 0 }) { throw Refusal(description: "no") }
            received.take(batch)
        }
        try await shipping(controller, third) { [controller] _ in
            try await until { try await queue(controller).entries == 0 }
        }
        #expect(received.sequences == (5...100).filter { $0 % 3 == 0 })
        await controller.close()
    }
}
