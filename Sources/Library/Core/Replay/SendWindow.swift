internal import HoldfastPlatform
internal import ReplayFormat
internal import ReplayStore

/// The batches that have been sent and not yet acknowledged, in the order of the queue.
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

        /// The outcome and the duration of the send; nil while it is still running.
        var attempt: ReplaySend.Attempt? { result.attempt.withLock { $0 } }
        /// Whether the send has succeeded; nil while it is still running.
        var isDelivered: Bool? { result.attempt.withLock { $0?.outcome.isDelivered } }
    }

    final class SendResult: Sendable {
        let attempt = Lock<ReplaySend.Attempt?>(nil)
        let features = Lock(ReceiverFeatures())
    }

    /// The batches whose outcome has not been handled.
    var flights: [Flight] = []
    /// The delivered batches before those, as far as their acknowledgement needs them.
    private(set) var delivered: [Flight] = []
    /// Whether the acknowledgement must compare every delivered batch with the dead letters.
    private let hasDeadLetters: Bool
    /// The delivered entries that the throughput does not include yet, and when their measurement began.
    private var unmeasured: (entries: Int, since: Int64)

    init(hasDeadLetters: Bool, at now: Int64) {
        self.hasDeadLetters = hasDeadLetters
        unmeasured = (0, now)
    }

    var last: Flight? { flights.last ?? delivered.last }
    var isEmpty: Bool { flights.isEmpty && delivered.isEmpty }

    /// Whether another batch may follow: none has failed, and fewer than `window` are in flight.
    func hasRoom(within window: Int) -> Bool {
        flights.count < window && !flights.contains { $0.isDelivered == false }
            && sum(\.sent.size) < FlightBudget.regionSizeMax
            && (!hasDeadLetters || sum(\.batch.heldBack.count) < ReplayLoop.heldBackMax)
    }

    private func sum(_ amount: (Flight) -> Int) -> Int {
        flights.reduce(0) { $0 + amount($1) } + delivered.reduce(0) { $0 + amount($1) }
    }

    /// Whether the delivered batches have left out entries, or have overtaken a dead letter.
    ///
    /// A sink that acknowledged a later batch itself would then remove them without recording that.
    var affectsDeadLetters: Bool {
        hasDeadLetters && delivered.contains { !$0.batch.heldBack.isEmpty || $0.batch.heldBackAt == nil }
    }

    /// Counts the oldest batch in flight as delivered.
    mutating func deliverOldest() {
        if !hasDeadLetters { delivered.removeAll(keepingCapacity: true) }
        unmeasured.entries += flights[0].sent.entries
        delivered.append(flights.removeFirst())
    }

    mutating func removeDelivered() { delivered.removeAll(keepingCapacity: true) }

    /// Returns the entries of a measurement that has ended, and begins the next one.
    ///
    /// Responses come in bursts, so the throughput is measured over a polling interval instead of for each batch.
    mutating func takeMeasurement(at now: Int64) -> (entries: Int, since: Int64)? {
        let hasEnded = isEmpty || now - unmeasured.since >= RegionReplay.pollIntervalMilliseconds
        return hasEnded && unmeasured.entries > 0 ? exchange(&unmeasured, with: (0, now)) : nil
    }
}
