package import Holdfast
import HoldfastPlatform
package import HoldfastTesting

/// Three regions with write-ahead replication in this process; `us` is the first primary.
package final class WALDeployment: Sendable {
    private struct Store: Sendable {
        var controller: RegionFailoverController
        var service: RegionService
        var running: Task<Void, any Error>
    }

    /// No region is suspected, however slow the machine is.
    package static let configuration = FailoverConfiguration(
        local: "us",
        regions: ["us", "eu", "ap"],
        suspectAfterMilliseconds: 3_600_000
    )

    package let directory: TemporaryDirectory
    package let (us, eu, ap): (WALRegion, WALRegion, WALRegion)
    private let store = Lock<Store?>(nil)

    /// `place`: Creates the database of a region; by default, a file of SQLite.
    private init(_ place: ((String) throws -> String)?, _ settings: WALRegion.Settings) throws {
        let directory = try TemporaryDirectory()
        let regions = try Self.configuration.regions.map { [store] name in
            try WALRegion(name, at: try place?(name.rawValue) ?? directory.appending(name.rawValue), settings: settings)
            { message in
                guard let service = store.withLock({ $0?.service }) else { throw RegionUnavailable("no store") }
                return await service.answer(message)
            }
        }
        (self.directory, us, eu, ap) = (directory, regions[0], regions[1], regions[2])
    }

    /// Runs `body` once the log has started, and every database has applied the request `first`.
    package static func run(
        configuration: FailoverConfiguration = configuration,
        databases place: ((String) throws -> String)? = nil,
        settings: WALRegion.Settings = { _, _ in },
        _ body: (WALDeployment) async throws -> Void
    ) async throws {
        try await start(configuration: configuration, databases: place, settings: settings) { deployment in
            try await deployment.us.write("first")
            try await deployment.expectEqual("first=1")
            try await body(deployment)
        }
    }

    /// Runs `body` once the store is open.
    package static func start(
        configuration: FailoverConfiguration = configuration,
        databases place: ((String) throws -> String)? = nil,
        settings: WALRegion.Settings = { _, _ in },
        _ body: (WALDeployment) async throws -> Void
    ) async throws {
        let deployment = try WALDeployment(place, settings)
        let running = deployment.regions.map { region in Task { try await region.database.run() } }
        var result = Result<Void, any Error>.success(())
        do {
            try await deployment.openStore(configuration)
            try await body(deployment)
        } catch {
            result = .failure(error)
        }
        try await deployment.closeStore()
        for task in running { task.cancel() }
        for task in running { try await task.value }
        try result.get()
    }

    package var regions: [WALRegion] { [us, eu, ap] }
    package var path: String { directory.appending("store") }

    package var controller: RegionFailoverController {
        get throws {
            guard let store = store.withLock({ $0 }) else { throw Unexpected("the store is closed") }
            return store.controller
        }
    }

    /// Opens or creates the store, and sends its queues.
    package func openStore(_ configuration: FailoverConfiguration = configuration) async throws {
        let controller = try await RegionFailoverController.openOrCreate(
            at: path,
            configuration: configuration,
            options: .small
        )
        let sinks = Dictionary(uniqueKeysWithValues: regions.map { ($0.name, $0 as any ReplayTarget) })
        let service = RegionService(controller, sinks: sinks, outbox: nil)
        store.withLock {
            $0 = Store(controller: controller, service: service, running: Task { try await service.run() })
        }
    }

    package func closeStore() async throws {
        guard let store = store.withLock({ $0.take() }) else { return }
        store.running.cancel()
        try await store.running.value
    }

    package var wal: WALState {
        get async throws {
            let wal = try await LocalQueues(try controller).read { (view) throws(HoldfastError) in try view.wal() }
            guard let wal else { throw Unexpected("the store has no write-ahead log") }
            return wal
        }
    }

    package var comparison: ComparisonReport {
        get async throws {
            try await LocalQueues(try controller).read { (view) throws(HoldfastError) in
                try view.superblock.comparisonReport()
            }
        }
    }

    /// Requests passes of the comparison until one has included all regions but `missing`, and returns the report.
    package func verify(without missing: [RegionID] = []) async throws -> ComparisonReport {
        while true {
            let request = try await LocalQueues(try controller).perform(.wal(.verify), adding: []).processed.count
            try await until { try await comparison.verified >= request }
            let report = try await comparison
            if report.lastPass?.missed == missing { return report }
        }
    }

    /// Waits until every queue is empty.
    package func settle() async throws {
        try await until { try await controller.statistics().allSatisfy { $0.entries == 0 } }
    }

    /// The regions that need a resync, sorted.
    package var marked: [RegionID] {
        get async throws { try await controller.statistics().filter(\.needsResync).map(\.region) }
    }

    /// Waits until every queue is empty, and throws unless all databases have these items and none is marked.
    package func expectEqual(_ items: String..., file: String = #fileID, line: Int = #line) async throws {
        for region in regions {
            try await region.expectSoon(file: file, line: line) {
                let queue = try await controller.statistics().first { $0.region == region.name }
                return queue?.entries == 0 && queue?.needsResync == false
            }
            let found = try region.items
            guard found == items.sorted() else { throw Unexpected("\(file):\(line): \(region.name) has \(found)") }
        }
    }
}
