import HoldfastTesting
import Logging
import ReplayStore
import TestSupport
import Testing

@testable import Holdfast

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

    @Test("openOrCreate logs how a store's settings differ from the program's, and keeps them") func logged()
        async throws
    {
        let directory = try TemporaryDirectory()
        let log = LogLines()
        func open(_ configuration: FailoverConfiguration, _ limits: QueueLimits = .unlimited) async throws -> [String] {
            let controller = try await RegionFailoverController.openOrCreate(
                at: directory.appending("store"),
                configuration: configuration,
                limits: limits,
                options: log.options
            )
            try await controller.pauseDetectorByDefault()
            #expect(controller.configuration.regions == Self.before.regions)
            await controller.close()
            return log.all.compactMap { $0.metadata["holdfast.differences"] }
        }
        #expect(try await open(Self.before) == [])
        #expect(try await open(Self.before) == [])
        var changed = Self.after
        changed.suspectAfterMilliseconds = 5000
        let told = try await open(changed, QueueLimits(entriesMax: 5))
        #expect(
            told == ["regions us,eu, not us,eu,ap; suspectAfterMilliseconds 15000, not 5000", "limits of eu, us"]
        )
        #expect(log.all.contains { $0.level == .warning && $0.message.contains("openOrCreate(at:applying:)") })
    }

    @Test("the warning about limits lasts until its advice is followed") func limits() async throws {
        let directory = try TemporaryDirectory()
        try await Self.open(directory, applying: Self.before).close()
        let limits = QueueLimits(entriesMax: 5)
        for expected in [["limits of eu, us"], []] {
            let log = LogLines()
            let controller = try await RegionFailoverController.openOrCreate(
                at: directory.appending("store"),
                applying: Self.after,
                limits: limits,
                options: log.options
            )
            let warnings = log.all.filter { $0.message.contains("setLimits") && !$0.message.contains("applying") }
            #expect(warnings.map { $0.metadata["holdfast.differences"] } == expected)
            for region in Self.before.regions { try await controller.setLimits(limits, for: region) }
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
            #expect(try await controller.statistics().map(\.limits.entriesMax) == [1, nil, nil])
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
