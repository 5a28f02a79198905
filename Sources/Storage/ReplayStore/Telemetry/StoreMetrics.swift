internal import Metrics
internal import RegionFailover
internal import ReplayFormat

/// The names of all metrics that Holdfast reports.
///
/// The article "Metrics" explains them in a table. A test compares this list with that table and with the reported
/// metrics.
package enum MetricName: String, CaseIterable, Sendable {
    // Counters of writes, for each region.
    case acceptedWrites = "holdfast_accepted_writes_total"
    case acceptedBytes = "holdfast_accepted_bytes_total"
    case duplicateWrites = "holdfast_duplicate_writes_total"
    case acknowledgedWrites = "holdfast_acknowledged_writes_total"
    case drainedWrites = "holdfast_drained_writes_total"
    case droppedWrites = "holdfast_dropped_writes_total"
    case parkedWrites = "holdfast_parked_writes_total"
    case retriedWrites = "holdfast_retried_writes_total"
    case discardedWrites = "holdfast_discarded_writes_total"
    case lostWrites = "holdfast_lost_writes_total"
    case refusedCalls = "holdfast_refused_calls_total"
    // The store's write transactions.
    case commits = "holdfast_commits_total"
    case transactionSeconds = "holdfast_transaction_seconds"
    case syncSeconds = "holdfast_sync_seconds"
    case callsPerCommit = "holdfast_calls_per_commit"
    // The current state of the queues, for each region.
    case queueEntries = "holdfast_queue_entries"
    case queueRawBytes = "holdfast_queue_raw_bytes"
    case queueStoredBytes = "holdfast_queue_stored_bytes"
    case queueGrowth = "holdfast_queue_growth"
    case queueOldestSeconds = "holdfast_queue_oldest_seconds"
    case queueLimitRatio = "holdfast_queue_limit_ratio"
    case queueCompressionRatio = "holdfast_queue_compression_ratio"
    case deadLetters = "holdfast_dead_letters"
    case needsResync = "holdfast_needs_resync"
    case paused = "holdfast_paused"
    // The failover state of each region.
    case regionState = "holdfast_region_state"
    case awaitsReadmission = "holdfast_awaits_readmission"
    // The usage of the limits on all queues together.
    case totalLimitRatio = "holdfast_total_limit_ratio"
    // The writes that a plug could not queue, for all regions together.
    case unqueuedWrites = "holdfast_unqueued_writes"
    // The delivery of each region's queue.
    case sentWrites = "holdfast_replay_sent_writes_total"
    case redeliveredWrites = "holdfast_replay_redelivered_writes_total"
    case failedSends = "holdfast_replay_failed_sends_total"
    case sendSeconds = "holdfast_replay_send_seconds"
    case batchEntries = "holdfast_replay_batch_entries"
    case rateLimit = "holdfast_replay_rate_limit"
    case secondsToDrained = "holdfast_replay_seconds_to_drained"
    case primaryBlockedSeconds = "holdfast_primary_blocked_seconds"
}

/// The metrics of the writer thread.
struct StoreMetrics: Sendable {
    /// What one transaction changed in a queue.
    struct Tally: Sendable {
        var accepted = 0
        var acceptedBytes = 0
        var duplicates = 0
        var acknowledged: UInt64 = 0
        var drained: UInt64 = 0
        var dropped: UInt64 = 0
        var parked: UInt64 = 0
        var retried: UInt64 = 0
        var discarded: UInt64 = 0
        var lost: [Lost] = []
        /// For each append that had only duplicates of writes that have left the queue, the identity of its first
        /// write.
        var departed: [WriteIdentity] = []

        mutating func accept(_ writes: Int, bytes: Int) {
            accepted += writes
            acceptedBytes += bytes
        }

        /// The increments of the counters, in the order of `QueueCounters.names`.
        fileprivate var amounts: [9 of UInt64] {
            [
                UInt64(accepted), UInt64(acceptedBytes), UInt64(duplicates), acknowledged, drained, dropped, parked,
                retried, discarded,
            ]
        }

        /// A range of positions whose entries were found damaged or missing.
        struct Lost: Sendable {
            var first: UInt64
            var last: UInt64
            var entries: UInt64
            var reason: LostRow.Reason
        }
    }

    private let commits: Counter
    private let transactionDuration: Metrics.Timer
    private let syncDuration: Metrics.Timer
    private let calls: Recorder
    private let refused: Counter

    init(_ scope: MetricScope) {
        commits = scope.counter(.commits)
        transactionDuration = scope.timer(.transactionSeconds)
        syncDuration = scope.timer(.syncSeconds)
        calls = scope.recorder(.callsPerCommit)
        refused = scope.counter(.refusedCalls)
    }

    /// Reports a transaction that has become durable.
    ///
    /// `nanoseconds`: The duration of the whole transaction.
    /// `syncNanoseconds`: The part of that duration that was spent on the commit, including its sync.
    func recordCommit(calls count: Int, nanoseconds: UInt64, syncNanoseconds: UInt64) {
        commits.increment()
        calls.record(count)
        transactionDuration.recordNanoseconds(Int64(clamping: nanoseconds))
        syncDuration.recordNanoseconds(Int64(clamping: syncNanoseconds))
    }

    /// Counts an append that was refused, for lack of room or because of its content.
    func countRefusedCall() { refused.increment() }
}

/// The counters of one queue, created once, since creating a counter takes longer than incrementing it.
struct QueueCounters: Sendable {
    private let region: RegionID
    private let scope: MetricScope
    private let counters: [Counter]

    /// The metrics that one transaction can change, in the order of ``StoreMetrics/Tally/amounts``.
    private static let names: [MetricName] = [
        .acceptedWrites, .acceptedBytes, .duplicateWrites, .acknowledgedWrites, .drainedWrites, .droppedWrites,
        .parkedWrites, .retriedWrites, .discardedWrites,
    ]

    init(_ region: RegionID, _ scope: MetricScope) {
        self.region = region
        self.scope = scope
        counters = Self.names.map { scope.counter($0, region.metricLabels) }
    }

    /// Adds the changes of a durable transaction to the counters.
    func add(_ tally: StoreMetrics.Tally) {
        let amounts = tally.amounts
        for index in amounts.indices where amounts[index] > 0 {
            counters[index].increment(by: Int64(clamping: amounts[index]))
        }
        for lost in tally.lost {
            let labels = region.metricLabels + [("reason", lost.reason.name)]
            scope.counter(.lostWrites, labels).increment(by: Int64(clamping: lost.entries))
        }
    }
}
