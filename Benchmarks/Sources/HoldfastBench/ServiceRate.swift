import Holdfast

/// `HoldfastBench --service DIRECTORY`: times `ReplayService` beside a plain loop, for `interfaces.py`.
enum ServiceRate {
    /// Prints a line for each size and round: the value's size, and the seconds of the service and of the loop.
    static func run(_ directory: String, rounds: Int, seed: UInt64) async throws {
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
        let controller = try await RegionFailoverController.create(at: directory, configuration: configuration)
        var sequence: UInt64 = 1
        for (size, count) in [(128, 256 * 400), (16_384, 256 * 8)] {
            let records = Records(.json, valueSize: size, count: count, seed: seed)
            for round in 0..<rounds {
                for first in stride(from: 0, to: count, by: 256) {
                    try await controller.append(
                        records.writes(first..<first + 256, firstSequence: sequence),
                        to: ["eu", "ap"]
                    )
                    sequence += 256
                }
                var (service, loop) = (Duration.zero, Duration.zero)
                // They take turns at running right after the appends.
                for isService in round.isMultiple(of: 2) ? [true, false] : [false, true] {
                    if isService {
                        service = try await ContinuousClock().measure {
                            try await deliverByService(controller, to: "eu")
                        }
                    } else {
                        loop = try await ContinuousClock().measure {
                            for try await batch in controller.batches(for: "ap") { try await batch.acknowledge() }
                        }
                    }
                }
                print(size, service / .seconds(1), loop / .seconds(1))
            }
        }
        await controller.close()
    }

    /// Returns once a `ReplayService` has delivered the whole queue to a closure that does nothing.
    static func deliverByService(_ controller: RegionFailoverController, to region: RegionID) async throws {
        let last = try await controller.statistics().first { $0.region == region }?.nextPosition ?? 0
        // Waiting for a sync point would wake this task after every batch, which a loop does not pay for.
        let (ends, end) = AsyncStream<Void>.makeStream()
        let service = ReplayService(controller, sinks: [region: { if $0.through + 1 == last { end.finish() } }])
        let running = Task { try await service.run() }
        for await _ in ends {}
        _ = try await controller.wait(for: controller.syncPoint(for: region))
        running.cancel()
        _ = await running.result
    }
}
