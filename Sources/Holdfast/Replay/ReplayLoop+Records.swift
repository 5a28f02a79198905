internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// What the replay stores about a region's responses, apart from acknowledging them.

extension ReplayLoop {
    /// The shortest interval at which the failures of an unavailable region are stored.
    private static let failureIntervalMilliseconds: Int64 = 60_000

    /// Notes what the response to a delivered batch has said about the region's earlier writes.
    func noteMissingWrite(_ batch: ReplayBatch) {
        guard batch.confirmed != nil, batch.response?.withLock(\.isMissing) == true else { return }
        replay.missing.withLock { $0 = batch.deliveries.resyncs }
    }

    /// Marks the region if a batch or a probe has found that it lacks a write which it had confirmed.
    func recordMissingWrite() async throws(HoldfastError) {
        guard let resyncs = replay.missing.withLock({ $0 }) else { return }
        if !snapshot.row.needsResync || snapshot.deliveries.resyncs != resyncs,
            try await !queues.commit(.recordMissingWrite(region, resyncs: resyncs)).events.isEmpty
        {
            replay.log(
                .error,
                "The region lacks a write that it had confirmed, so it was restored or emptied; it needs a resync"
            )
        }
        replay.missing.withLock { if $0 == resyncs { $0 = nil } }
    }

    /// Stores why the entry at `position` was not delivered, so that the tool can say so while no service runs.
    ///
    /// `isUrgent`: Whether to store a change at once, and not only once a minute.
    func store(_ failure: SendFailure, at position: UInt64, isUrgent: Bool = false) async {
        if let last = storedFailure {
            guard last.position != position || last.summary != failure.summary,
                isUrgent || elapsed - last.at >= Self.failureIntervalMilliseconds
            else { return }
        }
        storedFailure = (position, failure.summary, elapsed)
        // The text only helps an operator, so an error of the store must not delay the delivery.
        _ = try? await queues.commit(
            .recordFailure(region, .init(position: position, at: queues.now, text: failure.text))
        )
    }
}
