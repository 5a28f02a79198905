internal import HoldfastPlatform

/// The batches of a pipeline that have been sent and not yet acknowledged, in the order of the queue.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct SendWindow {
    /// A batch in flight.
    struct Flight: Sendable {
        let batch: ReplayBatch
        let sent: LinkTuning.Sent
        let started: Int64
        /// Whether the batch reached the end of the queue when it was read.
        let isLast: Bool
        /// The batch's share of the process-wide memory budget, which is held for as long as the batch is in memory.
        let reservation: FlightBudget.Reservation?
        let result = SendResult()

        /// Whether the send has succeeded; nil while it is still running.
        var isDelivered: Bool? { result.attempt.withLock { $0?.outcome.isDelivered } }
    }

    final class SendResult: Sendable {
        /// The outcome and the duration of the send; nil while it is still running.
        let attempt = Lock<ReplaySend.Attempt?>(nil)
        let features = Lock(ReceiverFeatures())
    }

    var flights: [Flight] = []
    /// When the next acknowledgement is due, if other batches are still in flight then.
    private(set) var acknowledgeAt: Int64
    /// The acknowledged entries that the throughput does not include yet, and when their measurement began.
    private var unmeasured: (entries: Int, since: Int64)

    /// The interval at which acknowledgements are coalesced while other batches are in flight.
    ///
    /// Each acknowledgement costs a commit, or on replicas a round trip to the log, and delays the next batch.
    private static let acknowledgeEveryMilliseconds: Int64 = 40

    init(at now: Int64) {
        acknowledgeAt = now + Self.acknowledgeEveryMilliseconds
        unmeasured = (0, now)
    }

    /// Whether another batch may follow: none has failed, and fewer than `window` are still open.
    func hasRoom(within window: Int) -> Bool {
        !flights.contains { $0.isDelivered == false } && flights.drop { $0.isDelivered == true }.count < window
            && flights.reduce(0) { $0 + $1.sent.size } < FlightBudget.regionSizeMax
    }

    /// The leading delivered batches if their acknowledgement is due, and otherwise none.
    func acknowledgeable(at now: Int64) -> [Flight] {
        let outcomes = flights.map(\.isDelivered)
        guard now >= acknowledgeAt || outcomes.contains(false) || !outcomes.contains(nil) else { return [] }
        return Array(flights.prefix { $0.isDelivered == true })
    }

    mutating func removeAcknowledged(_ count: Int, at now: Int64) {
        unmeasured.entries += flights.prefix(count).reduce(0) { $0 + $1.sent.entries }
        flights.removeFirst(count)
        acknowledgeAt = now + Self.acknowledgeEveryMilliseconds
    }

    /// Returns the entries of a measurement that has ended, and begins the next one.
    ///
    /// Responses come in bursts, so the throughput is measured over a polling interval instead of for each batch.
    mutating func takeMeasurement(at now: Int64) -> (entries: Int, since: Int64)? {
        let hasEnded = flights.isEmpty || now - unmeasured.since >= RegionReplay.pollIntervalMilliseconds
        return hasEnded && unmeasured.entries > 0 ? exchange(&unmeasured, with: (0, now)) : nil
    }
}
