package import Holdfast
import HoldfastPlatform
package import ReplayStore

/// The entries that a region received.
package final class Received: Sendable {
    private let entries = Lock<[QueueEntry]>([])

    package init() {}

    package func take(_ batch: ReplayBatch) { entries.withLock { $0 += batch.entries } }
    package var all: [QueueEntry] { entries.withLock { $0 } }
    package var sequences: [UInt64] { all.map(\.write.sequence) }
}

/// Settings with short waits between attempts.
package let impatient = ReplaySettings(backoffBaseMilliseconds: 1, backoffMaxMilliseconds: 2)

/// Runs a service until `body` returns, and shuts it down.
@discardableResult
package func shipping<Value: Sendable>(
    _ controller: RegionFailoverController,
    to region: RegionID = "eu-west-1",
    graceMilliseconds: Int64 = 10_000,
    _ sink: @escaping ReplaySink,
    _ body: (ReplayService) async throws -> Value
) async throws -> Value {
    let service = ReplayService(controller, sinks: [region: sink], graceMilliseconds: graceMilliseconds)
    let running = Task { try await service.run() }
    do {
        let value = try await body(service)
        service.shutDown()
        try await running.value
        return value
    } catch {
        running.cancel()
        throw error
    }
}
