import Holdfast
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastReceiver
@testable import ReplayStore

@Suite("Health", .throttled) struct HealthTests {
    private let region: RegionID = "eu-west-1"

    @Test("health() shows how much of the total limits is used") func total() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        #expect(await controller.health().totalUse == nil)
        try await controller.setTotalLimits(TotalLimits(entriesMax: 10))
        try await controller.append((1...6).map { write($0) }, to: region)
        #expect(await controller.health().isGood)
        // The other regions have reserved shares, so this queue can hold only eight entries.
        try await controller.append([write(7)], to: region)
        var health = await controller.health()
        #expect((health.totalUse, health.isGood) == (0.7, false))
        #expect(health.description.contains("; above 80 % of the limit of all queues; "))
        try await controller.append([write(8)], to: region)
        try await controller.append([write(1)], to: ["us-east-1", "ap-northeast-1"])
        health = await controller.health()
        #expect((health.totalUse, health.concerns) == (1, ["at the limit of all queues"]))
        #expect(health.canServe)
        await controller.close()
    }

    /// Starts a caller, and makes its first transaction fail.
    private func failFirst<Caller>(
        _ controller: RegionFailoverController,
        _ failure: HoldfastError,
        of start: () -> Caller
    ) async throws -> Caller {
        let (first, second) = (WriterHold(), WriterHold())
        first.begin(controller)
        try await first.held()
        // The caller starts only now, because its transaction could otherwise run before the writer is held.
        let caller = start()
        try await until { controller.staged.controls == 1 }
        second.begin(controller, failingWith: failure)
        try await until { controller.staged.controls == 2 }
        first.letGo()
        try await second.held()
        second.letGo()
        return caller
    }

    private let diskIsFull = HoldfastError.full(nil, limit: .disk, "a test")

    @Test("health() shows that the last tick failed, until one succeeds") func tickFails() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        deployment.time.advance(milliseconds: 10_000)
        let tick = try await failFirst(controller, diskIsFull) { Task { await code { try await controller.tick() } } }
        #expect(await tick.value == .full)
        var health = await controller.health()
        #expect(health.tickFailure?.field == "disk")
        #expect((health.isGood, health.concerns) == (false, ["the last tick failed: full"]))
        try await controller.tick()
        health = await controller.health()
        #expect(health.tickFailure == nil && health.isGood)
        await controller.close()
    }

    @Test("run() logs a failed tick, and continues") func runFails() async throws {
        let lines = LogLines()
        let deployment = try await Deployment(suspectAfterMilliseconds: 4, options: lines.options)
        let controller = deployment.controller
        let running = try await failFirst(controller, diskIsFull) { Task { try await controller.run() } }
        try await until { lines.count("A tick failed") == 1 }
        // The ticks continue.
        try await until { await controller.health().tickFailure == nil }
        running.cancel()
        try await running.value
    }

    @Test("health() shows that appends find no space, until one succeeds") func space() async throws {
        let deployment = try await Deployment(options: .testing(compressionLevel: 0, mapSizeBytes: 16 << 20))
        let controller = deployment.controller
        let value = String(repeating: "x", count: 60_000)
        var sequence: UInt64 = 1
        while await code({ try await controller.append([write(sequence, "k", value)], to: region) }) == nil {
            sequence += 1
        }
        let health = await controller.health()
        #expect(health.spaceRefusal?.code == .full && health.concerns == ["no space for appends: map"])
        #expect(!health.canServe)
        // A write that is already queued needs no space.
        let repeated = try await controller.append([write(1, "k", value)], to: region)
        #expect(repeated.duplicates == [0])
        try await controller.acknowledge(region, through: sequence - 1)
        while await code({ try await controller.append([write(sequence, "k", value)], to: region) }) == .full {}
        #expect(await controller.health().spaceRefusal == nil)
        await controller.close()
    }

    @Test(
        "while appends find no space, new limits drop the oldest entries at once",
        arguments: Rounds.quarter([false, true])
    )
    func makesRoom(isTotal: Bool) async throws {
        let deployment = try await Deployment(options: .testing(compressionLevel: 0, mapSizeBytes: 16 << 20))
        let controller = deployment.controller
        let value = String(repeating: "x", count: 3000)
        var sequence: UInt64 = 1
        func append(to region: RegionID) async -> HoldfastError.Code? {
            sequence += 1
            return await code { try await controller.append([write(sequence, "k", value)], to: region) }
        }
        while await append(to: region) == nil {}
        #expect(await append(to: "ap-northeast-1") == .full)
        let most = try await controller.pendingCount(for: region) / 4
        try await controller.setLimits(
            QueueLimits(entriesMax: isTotal ? nil : most, overflow: .dropOldest),
            for: region
        )
        if isTotal { try await controller.setTotalLimits(TotalLimits(entriesMax: most)) }
        #expect(try await controller.pendingCount(for: region) <= most)
        for _ in 0..<20 { #expect(await append(to: "ap-northeast-1") == nil) }
        await controller.close()
    }

    @Test("health() shows that a demoted region waits for its readmission") func readmission() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        let old = controller.actingPrimary
        try await controller.demoteAndPromote(old)
        try await controller.heartbeat(old)
        func concerns() async -> [String]? { await controller.health().regions.first { $0.region == old }?.concerns }
        #expect(await concerns() == ["waits for its readmission"])
        try await controller.readmit(old)
        #expect(await concerns() == [])
        await controller.close()
    }
}
