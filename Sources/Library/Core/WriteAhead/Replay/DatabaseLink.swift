internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Exchanges messages without entries with a region's database, for its replay and for the comparison of rows.
struct DatabaseLink: Sendable {
    static let responseMilliseconds: Int64 = 5000

    let replay: RegionReplay
    /// Limits the log messages about failed checks of the database.
    private let unverified = LogThrottle()

    init(_ replay: RegionReplay) { self.replay = replay }

    var samples: SampleExchange { replay.queues.consumers.samples }

    func walTarget() throws(HoldfastError) -> any ReplayTarget {
        guard let target = replay.target else { throw .needsTarget(replay.region) }
        return target
    }

    /// Sends the region's database a read, a claim or a probe, and returns its response; nil if the exchange has
    /// failed.
    func exchange(_ delivery: WALDelivery, with check: SampleExchange.PendingSample? = nil) async throws(HoldfastError)
        -> WALResponse?
    {
        var delivery = delivery
        delivery.primarySample = check?.sample
        let (target, response) = (try walTarget(), Lock<WALResponse?>(nil))
        let outcome = await replay.send.run(timeout: Self.responseMilliseconds, replay.probes?.recoveryWaiter()) {
            [delivery] in
            let received = try await delivery.send(to: target, for: nil)
            response.withLock { $0 = received }
        }
        samples.record(response.withLock { $0 }, from: replay.region, for: check)
        if outcome.isDelivered { await replay.queues.recordResponse(from: replay.region) }
        guard let reason = outcome.failure else {
            _ = unverified.end()
            replay.status.withLock { $0.lastError = nil }
            return response.withLock { $0 }
        }
        replay.status.withLock { $0.lastError = reason.text }
        if unverified.admit() != nil {
            replay.log(
                .warning,
                "The region's database cannot be verified; retrying",
                ["holdfast.error": "\(reason.summary)"]
            )
        }
        return nil
    }
}
