import Holdfast
import Logging

/// Holdfast with the README's calls and the default settings: `append(new:to:)`, and a `ReplayService` with closures.
final class HoldfastOutbox: Outbox {
    private let controller: RegionFailoverController
    private let replay: Task<Void, any Error>
    private let records: Records
    private let regions: [RegionID]
    private let reachable: ArraySlice<RegionID>

    init(_ job: MainJob, _ records: Records, at directory: String, to arrivals: Arrivals) async throws {
        self.records = records
        regions = (0..<job.regions).map { RegionID(stringLiteral: "region-\($0)") }
        reachable = regions.prefix(job.reachableRegions)
        var logger = Logger(label: "holdfast")
        logger.logLevel = .error
        controller = try await .openOrCreate(
            at: directory,
            configuration: FailoverConfiguration(local: Records.origin, regions: [Records.origin] + regions),
            options: StoreOptions(logger: logger)
        )
        var sinks: [RegionID: ReplaySink] = [:]
        for (index, region) in regions.enumerated() {
            sinks[region] = { batch in
                guard index < job.reachableRegions else { throw RegionUnavailable("outage", isUnreachable: true) }
                arrivals.receive(in: index) { sum in
                    for entry in batch.entries {
                        let (key, value) = (entry.write.key, entry.write.value)
                        sum.add(entry.position, key: key.span, value: value.span)
                    }
                }
            }
        }
        let service = ReplayService(controller, sinks: sinks)
        replay = Task { try await service.run() }
    }

    func append(_ first: Int, count: Int) async throws -> UInt64 {
        try await controller.append(new: records.newWrites(first..<first + count), to: regions)[0].positions.upperBound
            - 1
    }

    func waitUntilEmpty() async throws {
        for region in reachable { _ = try await controller.wait(for: controller.syncPoint(for: region)) }
    }

    func close() async {
        replay.cancel()
        _ = await replay.result
        await controller.close()
    }
}
