import Holdfast
import HoldfastPlatform
import HoldfastTesting
import MetricsTestKit
import RaftApply
import ReplayStore
import TestSupport
import Testing

@Suite("The metrics of several stores and plugs in one process", .throttled) struct MetricScopeTests {
    private let reported = TestMetrics()
    private let directory: TemporaryDirectory

    init() throws { directory = try TemporaryDirectory() }

    private func options(shard: String) -> StoreOptions {
        var options = StoreOptions(logger: .silent)
        options.metrics.backend = reported
        options.metricLabels = ["shard": shard]
        return options
    }

    private func deployment(_ regions: [RegionID]) -> FailoverConfiguration {
        FailoverConfiguration(local: "us", regions: regions, suspectAfterMilliseconds: 100_000_000)
    }

    private func create(shard: String) async throws -> RegionFailoverController {
        try await RegionFailoverController.create(
            at: directory.appending(shard),
            configuration: deployment(["us", "eu"]),
            options: options(shard: shard)
        )
    }

    private func entries(shard: String) -> Double? {
        try? reported.expectGauge(MetricName.queueEntries.rawValue, [("region", "eu"), ("shard", shard)]).lastValue
    }

    private func gauges(of region: String) -> Int {
        reported.recorders.count { $0.dimensions.contains { $0 == ("region", region) } }
    }

    @Test("each store has its own series") func labels() async throws {
        let (one, two) = (try await create(shard: "1"), try await create(shard: "2"))
        try await one.append(key: "k", value: "v", to: "eu")
        for controller in [one, two] {
            try await controller.tick()
            _ = await controller.health()
            await controller.close()
        }
        #expect(entries(shard: "1") == 1 && entries(shard: "2") == 0)
        let all = reported.recorders.map(\.dimensions) + reported.counters.map(\.dimensions)
        #expect((all + reported.timers.map(\.dimensions)).allSatisfy { $0.contains { $0.0 == "shard" } })
    }

    @Test(
        "a label that would break the exposition is refused",
        arguments: ["region", "my shard", "1st", "", "__name__"]
    )
    func invalidLabel(name: String) async {
        var options = options(shard: "1")
        options.metricLabels[name] = "x"
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.create(
                at: directory.appending("store"),
                configuration: deployment(["us"]),
                options: options
            )
        }
        #expect(error?.field == "metricLabels" && !FileSystem.exists(directory.appending("store/data.mdb")))
    }

    @Test("the gauges of a region disappear with it, and return with it") func removedRegion() async throws {
        let controller = try await create(shard: "1")
        func report(_ regions: [RegionID]) async throws {
            try await controller.configure(deployment(regions), force: true)
            try await controller.tick()
            _ = await controller.health()
        }
        let sink: ReplaySink = { _ in }
        try await shipping(controller, to: "eu", sink) { _ in
            try await report(["us", "eu"])
            let count = gauges(of: "us") + 4
            try await poll { gauges(of: "eu") == count }
            try await report(["us"])
            try await poll { gauges(of: "eu") == 0 }
            try await report(["us", "eu"])
            try await poll { gauges(of: "eu") == count }
        }
        await controller.close()
    }

    @Test("a plug reports its queues, and that it has stopped") func plug() async throws {
        let state = try await FailoverStateMachine.open(at: directory.path, cluster: [1], options: options(shard: "7"))
        var replicaOptions = ReplicaOptions(name: "n1")
        replicaOptions.maintenanceMilliseconds = 20
        replicaOptions.logger = .silent
        let plug = RaftPlug(state, options: replicaOptions)
        let lastIndex = Lock<UInt64>(0)
        @Sendable func commit(_ entry: [UInt8]) {
            lastIndex.withLock { index in
                index += 1
                plug.apply(entry, at: index)
            }
        }
        func isStopped() -> Double? {
            try? reported.expectGauge(ReplicaMetricName.stopped.rawValue, [("shard", "7")]).lastValue
        }
        plug.connect(propose: commit)
        let controller = ReplicatedController(plug)
        try await controller.configure(deployment(["us", "eu"]))
        try await controller.append(key: "k", value: "v", to: "eu")
        try await poll { entries(shard: "7") == 1 }
        #expect(isStopped() == 0)
        commit(Array("set colour blue".utf8))
        try await poll { isStopped() == 1 }
        await plug.close()
    }
}
