internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// What the replay stores about a region's responses, apart from acknowledging them.

extension ReplayLoop {
    /// The shortest interval at which the failures of an unavailable region are stored.
    private static let failureIntervalMilliseconds: Int64 = 60_000

    /// Notes what the response to a delivered batch has said about the region's past.
    func noteFindings(_ batch: ReplayBatch) {
        guard let response = batch.response?.withLock({ $0 }) else { return }
        replay.findings.withLock { findings in
            if batch.confirmed != nil, response.isMissing { findings.missing = batch.deliveries.resyncs }
            findings.add(epoch: response.epoch)
        }
    }

    /// Returns whether a batch counts as delivered; if it lacks a receipt that it owes, its outcome becomes a failure.
    ///
    /// The sink knows only of the receipts that had arrived when its batch was read. Nor could it go by the responses
    /// that it has seen, because a proxy's can overtake the receiver's response to an earlier batch.
    func checkReceipt(of flight: SendWindow.Flight) -> Bool {
        guard snapshot.settings.receipts == .auto, deliveries.receipts != nil,
            flight.batch.response?.withLock({ $0.hasReceipt }) == false
        else { return true }
        var batch = flight.batch
        batch.deliveries = deliveries
        let error = RegionUnavailable("The region answered 2xx", withoutReceiptFor: batch)
        flight.result.attempt.withLock { $0?.outcome = .unavailable(error) }
        replay.record(.unavailable(error), of: batch)
        return false
    }

    /// Stores what batches and probes have found out.
    func recordFindings() async throws(HoldfastError) {
        let findings = replay.findings.withLock { $0 }
        if let epoch = findings.epoch { try await compareEpoch(with: epoch) }
        if let resyncs = findings.missing { try await recordMissingWrite(resyncs: resyncs) }
    }

    /// Notices that the store has gone back if the receiver has seen a later epoch.
    ///
    /// Without configured leases, each region can have a store of its own, whose epochs are unrelated.
    private func compareEpoch(with seen: UInt64) async throws(HoldfastError) {
        let machine = try await queues.read { (view) throws(HoldfastError) in try view.machine() }
        if seen > machine.epoch, seen < FailoverMachine.epochSeenMax, machine.configuration.leaseMilliseconds != nil,
            snapshot.settings.receipts != .off
        {
            try await queues.recordLostEpoch(seen, seenBy: region)
        }
        replay.findings.withLock { $0.epoch = nil }
    }

    /// Marks the region, which lacks a write that it had confirmed.
    private func recordMissingWrite(resyncs: UInt32) async throws(HoldfastError) {
        if !snapshot.row.needsResync || snapshot.deliveries.resyncs != resyncs,
            try await !queues.commit(.recordMissingWrite(region, resyncs: resyncs)).events.isEmpty
        {
            replay.log(
                .error,
                "The region lacks a write that it had confirmed, so it was restored or emptied; it needs a resync"
            )
        }
        replay.findings.withLock { if $0.missing == resyncs { $0.missing = nil } }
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
