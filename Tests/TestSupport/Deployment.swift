package import Holdfast
package import HoldfastTesting
package import ReplayStore

/// A controller with a temporary store, on a clock that the test moves.
package struct Deployment {
    package let directory: TemporaryDirectory
    package let time = ManualTime(wallMilliseconds: 1_000_000)
    package let controller: RegionFailoverController

    /// The options of its store, unless the test gives others.
    package static var options: StoreOptions { .testing() }
    /// The same options for a store whose data file always has everything.
    package static let optionsWithoutJournal = {
        var options = Self.options
        options.transactionsBeforeJournal = .max
        return options
    }()
    package static let regions: [RegionID] = ["us-east-1", "eu-west-1", "ap-northeast-1"]

    package init(
        _ regions: [RegionID] = Self.regions,
        suspectAfterMilliseconds: Int64 = 15_000,
        historyCapacity: Int = 256,
        limits: QueueLimits = .unlimited,
        options: StoreOptions = Self.options,
        source: (any TimeSource)? = nil
    ) async throws {
        directory = try TemporaryDirectory()
        controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(
                local: regions[0],
                regions: regions,
                suspectAfterMilliseconds: suspectAfterMilliseconds,
                historyCapacity: historyCapacity
            ),
            limits: limits,
            options: options,
            time: source ?? time
        )
    }

    package var path: String { directory.appending("store") }

    /// Closes the store and opens it again.
    package func reopened() async throws -> RegionFailoverController {
        await controller.close()
        return try await RegionFailoverController.open(at: path, options: Self.options, time: time)
    }
}

extension Deployment {
    /// Makes one durable change: a random append or drain.
    package func change(
        _ next: inout UInt64,
        _ random: inout SplitMix64,
        pendingMax: Int = 200,
        sizes: [Int] = [10, 100, 3000]
    ) async throws {
        let region: RegionID =
            ["eu-west-1", "us-east-1", "ap-northeast-1"].randomElement(using: &random) ?? "eu-west-1"
        let pending = try await controller.pendingCount(for: region)
        if pending > pendingMax || pending > 0 && Int.random(in: 0..<3, using: &random) == 0 {
            _ = try await controller.drain(region, max: Int.random(in: 1...100, using: &random))
            return
        }
        let count = UInt64.random(in: 1...40, using: &random)
        let size = sizes.randomElement(using: &random) ?? 10
        try await controller.append((next..<(next + count)).map { Noise.write($0, size) }, to: region)
        next += count
    }
}

/// Creates a store with three regions, and without a controller.
package func bareStore(_ path: String, _ limits: QueueLimits = .unlimited) async throws -> ReplayStore {
    let opening = ReplayStore.Opening.new(.random(), created: Timestamp(milliseconds: 0))
    return try await ReplayStore.open(path, opening, options: Deployment.options) {
        (transaction) throws(HoldfastError) in
        for region in Deployment.regions { try transaction.addRegion(region, limits: limits) }
        return ()
    }.0
}

/// A write with a number of its own; by default, all have the same key and value.
package func write(_ sequence: UInt64, _ key: String = "k", _ value: String = "v") -> OutstandingWrite {
    OutstandingWrite(origin: "us-east-1", incarnation: 0, sequence: sequence, key: key, value: value)
}
