import Holdfast
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("Wrong clocks, and machines that were off", .throttled) struct ClockTests {
    private let region: RegionID = "eu-west-1"
    private static let day: Int64 = 86_400_000
    private let limits = QueueLimits(ageMaxMilliseconds: 7 * 86_400_000, overflow: .dropOldest)

    private func queue(_ controller: RegionFailoverController) async throws -> QueueStatistics {
        try #require(try await controller.statistics().first { $0.region == region })
    }

    /// Opens the deployment's store again, after a restart of the machine.
    private func restarted(_ deployment: Deployment, wallMilliseconds: Int64) async throws -> RegionFailoverController {
        await deployment.controller.close()
        return try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: ManualTime(wallMilliseconds: wallMilliseconds)
        )
    }

    @Test("a wall clock that is a year ahead for one call drops nothing and ends no pause")
    func onceAhead() async throws {
        let deployment = try await Deployment(limits: limits)
        try await deployment.controller.append((1...100).map { write($0) }, to: region)
        let end = deployment.controller.now.advanced(by: Self.day)
        try await deployment.controller.pause(region, until: end)
        deployment.time.wallMilliseconds += 365 * Self.day
        let controller = try await deployment.reopened()
        #expect(controller.now < end)
        try await controller.append([write(101)], to: region)
        try await controller.tick()
        #expect(try await queue(controller).entries == 101)
        #expect(try await queue(controller).pausedUntil == end)
        await controller.close()
    }

    @Test("entries do not expire while the machine is off, until the clock is accepted") func off() async throws {
        let deployment = try await Deployment(limits: limits)
        try await deployment.controller.append((1...10).map { write($0) }, to: region)
        let wall = deployment.time.wallMilliseconds + 10 * Self.day
        let controller = try await restarted(deployment, wallMilliseconds: wall)
        #expect(controller.now == Timestamp(milliseconds: wall))
        #expect(try await controller.dropEstimates().isEmpty)
        try await controller.append((11...12).map { write($0) }, to: region)
        try await controller.tick()
        #expect(try await queue(controller).entries == 12)
        let estimate = try await controller.dropEstimatesOfAcceptedClock()
        #expect(estimate == [region: DropEstimate(entries: 10, positions: 1...10)])
        try await controller.acceptClock()
        #expect(try await controller.append([write(13)], to: region).dropped == 10)
        await controller.close()
    }

    @Test("entries expire by the time during which the machine runs") func running() async throws {
        let deployment = try await Deployment(limits: limits)
        try await deployment.controller.append([write(1)], to: region)
        await deployment.controller.close()
        let time = ManualTime(wallMilliseconds: deployment.time.wallMilliseconds + 10 * Self.day)
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: time
        )
        time.advance(milliseconds: 7 * Self.day)
        try await controller.tick()
        #expect(try await queue(controller).entries == 1)
        time.advance(milliseconds: 1)
        try await controller.tick()
        #expect(try await queue(controller).entries == 0)
        await controller.close()
    }

    @Test("each append advances the committed time, even if it stores no state of a region")
    func committedTime() async throws {
        let deployment = try await Deployment()
        for sequence in 1...20 {
            deployment.time.advance(milliseconds: 10)
            try await deployment.controller.append([write(UInt64(sequence))], to: region)
            #expect(deployment.controller.failover.committed.time == deployment.controller.now)
        }
        await deployment.controller.close()
    }

    @Test(
        "a restart ends no pause",
        arguments: [
            (60_000, 3_600_000, 0), (600_000, 300_000, 600_000), (86_400_000, 172_800_000, 86_400_000),
        ] as [(off: Int64, left: Int64, moves: Int64)]
    )
    func pause(off: Int64, left: Int64, moves: Int64) async throws {
        let deployment = try await Deployment()
        let end = deployment.controller.now.advanced(by: left)
        try await deployment.controller.pause(region, until: end)
        let controller = try await restarted(deployment, wallMilliseconds: deployment.time.wallMilliseconds + off)
        #expect(try await queue(controller).pausedUntil == end.advanced(by: moves))
        await controller.close()
    }

    @Test("accepting the clock sets back a time that is ahead, and the store stays valid") func back() async throws {
        let deployment = try await Deployment(limits: limits)
        let right = deployment.time.wallMilliseconds
        // Create the store while the clock is wrong.
        let path = deployment.directory.appending("ahead")
        let time = ManualTime(wallMilliseconds: right + 365 * Self.day)
        let configuration = deployment.controller.configuration
        var controller = try await RegionFailoverController.create(
            at: path,
            configuration: configuration,
            limits: limits,
            options: Deployment.options,
            time: time
        )
        try await controller.append((1...10).map { write($0) }, to: region)
        try await controller.pause(region, until: controller.now.advanced(by: 1000))
        try await controller.tick()
        time.wallMilliseconds = right
        let events = try await controller.acceptClock()
        #expect(events == [FailoverEvent(kind: .detectorPaused, at: Timestamp(milliseconds: right))])
        #expect(controller.now == Timestamp(milliseconds: right))
        #expect(controller.statuses.allSatisfy { $0.lastSeen <= controller.now })
        #expect(try await queue(controller).pausedUntil == Timestamp(milliseconds: right + 1000))
        await controller.close()
        controller = try await RegionFailoverController.open(at: path, options: Deployment.options, time: time)
        #expect(controller.now == Timestamp(milliseconds: right))
        #expect(try await controller.history().last == events.last)
        try await controller.append([write(11)], to: region)
        #expect(try await queue(controller).entries == 11)
        await controller.close()
        await deployment.controller.close()
    }
}
