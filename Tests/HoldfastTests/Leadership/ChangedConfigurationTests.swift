import Holdfast
import HoldfastTesting
import Logging
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("A configuration in the program and one in the store", .throttled) struct ChangedConfigurationTests {
    private static let before = FailoverConfiguration(local: "us", regions: ["us", "eu"])
    private static let after = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])

    private static func open(
        _ directory: TemporaryDirectory,
        applying configuration: FailoverConfiguration,
        limits: QueueLimits = .unlimited
    ) async throws -> RegionFailoverController {
        try await RegionFailoverController.openOrCreate(
            at: directory.appending("store"),
            applying: configuration,
            limits: limits,
            options: Deployment.options
        )
    }

    private static func open(
        _ directory: TemporaryDirectory,
        _ configuration: FailoverConfiguration,
        limits: QueueLimits = .unlimited,
        log: LogLines = LogLines()
    ) async throws -> RegionFailoverController {
        let path = directory.appending("store")
        return try await .openOrCreate(at: path, configuration: configuration, limits: limits, options: log.options)
    }

    @Test("a store follows what the program has changed, and keeps what an operator has changed") func merged()
        async throws
    {
        let directory = try TemporaryDirectory()
        var controller = try await Self.open(directory, Self.before)
        var operated = Self.before
        operated.regions.append("sa")
        operated.suspectAfterMilliseconds = 5000
        try await controller.configure(operated)
        try await controller.setLimits(QueueLimits(entriesMax: 9), for: "eu")
        try await controller.append(key: "k", value: "v", to: "eu")
        await controller.close()

        var changed = Self.after
        changed.leaseMilliseconds = 1000
        changed.tiers = [["us", "ap"]]
        for _ in 0..<2 {
            let log = LogLines()
            controller = try await Self.open(directory, changed, limits: QueueLimits(entriesMax: 5), log: log)
            var expected = changed
            expected.regions.append("sa")
            expected.suspectAfterMilliseconds = 5000
            #expect(controller.configuration == expected)
            let queues = try await controller.statistics()
            #expect(queues.map(\.limits.entriesMax) == [5, 9, 5, 5])
            #expect(queues.filter(\.needsResync).map(\.region) == ["ap"])
            let differences = [
                "regions us,eu,ap,sa, not us,eu,ap; suspectAfterMilliseconds 5000, not 15000", "limits of eu",
            ]
            #expect(log.all.compactMap { $0.metadata["holdfast.differences"] } == differences)
            await controller.close()
        }
    }

    @Test("a removed region stays until it has received its writes, and then leaves an operator's tiers")
    func removed() async throws {
        let directory = try TemporaryDirectory()
        var controller = try await Self.open(directory, Self.after)
        var operated = Self.after
        operated.tiers = [["us", "eu"], ["ap"]]
        try await controller.configure(operated)
        try await controller.append(key: "k", value: "v", to: "ap")
        await controller.close()

        controller = try await Self.open(directory, Self.before)
        #expect(controller.configuration == operated)
        try await LocalQueues(controller).commit(.acknowledge("ap", through: 1, batch: nil, ifEpoch: nil))
        await controller.close()

        controller = try await Self.open(directory, Self.before)
        #expect(controller.configuration.regions == ["us", "eu"] && controller.configuration.tiers == [["us", "eu"]])
        await controller.close()
    }

    @Test("a store without a record of the program's settings keeps its own, and follows later changes") func unknown()
        async throws
    {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        try await RegionFailoverController.create(at: path, configuration: Self.before, options: Deployment.options)
            .close()
        var changed = Self.after
        for lease in [nil, 2000] as [Int64?] {
            changed.leaseMilliseconds = lease
            let controller = try await Self.open(directory, changed)
            #expect(controller.configuration.regions == Self.before.regions)
            #expect(controller.configuration.leaseMilliseconds == lease)
            await controller.close()
        }
    }

    @Test("a store gets the program's configuration, and a start without a difference changes nothing")
    func applied() async throws {
        let directory = try TemporaryDirectory()
        var controller = try await Self.open(directory, applying: Self.before)
        try await controller.pauseDetectorByDefault()
        await controller.close()
        for _ in 0..<2 {
            controller = try await Self.open(directory, applying: Self.after, limits: QueueLimits(entriesMax: 1))
            try await controller.pauseDetectorByDefault()
            #expect(try await controller.statistics().map(\.limits.entriesMax) == [1, 1, 1])
            #expect(try await controller.history().map(\.name) == ["configured", "configured"])
            await controller.close()
        }
    }

    @Test("a configuration that would lose writes is refused, and the store stays as it is") func refused() async throws
    {
        let directory = try TemporaryDirectory()
        var controller = try await Self.open(directory, applying: Self.before)
        try await controller.append(key: "k", value: "v", to: "eu")
        await controller.close()
        let fewer = FailoverConfiguration(local: "us", regions: ["us"])
        #expect(await code { try await Self.open(directory, applying: fewer) } == .replayPending)
        let greedy = QueueLimits(sharePercent: 101)
        #expect(
            await code { try await Self.open(directory, applying: Self.after, limits: greedy) } == .invalidConfiguration
        )
        controller = try await Self.open(directory, applying: Self.before)
        #expect(try await controller.statistics().map(\.entries) == [1, 0])
        await controller.close()
    }
}
