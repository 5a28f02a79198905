private import HoldfastPlatform
private import Metrics
package import RegionFailover
package import ReplayFormat

/// The value of a metric that is computed from the store.
package enum MetricValue: Sendable {
    case whole(UInt64)
    case real(Double)

    fileprivate var number: Double {
        switch self {
        case .whole(let value): Double(value)
        case .real(let value): value
        }
    }
}

extension MetricName {
    /// The gauge's value for a queue; nil for the growth gauge and for metrics that are not queue gauges.
    package func value(of queue: QueueStatistics, now: Timestamp) -> MetricValue? {
        switch self {
        case .queueEntries: .whole(queue.entries)
        case .queueRawBytes: .whole(queue.rawBytes)
        case .queueStoredBytes: .whole(queue.storedBytes)
        case .queueOldestSeconds: .real(Double(queue.oldestMilliseconds(at: now)) / 1000)
        case .queueLimitRatio: .real(queue.limitUse(at: now) ?? 0)
        case .queueCompressionRatio:
            .real(queue.storedBytes > 0 ? Double(queue.rawBytes) / Double(queue.storedBytes) : 0)
        case .deadLetters: .whole(queue.dead)
        case .needsResync: .whole(queue.needsResync ? 1 : 0)
        case .paused: .whole(queue.isPaused ? 1 : 0)
        default: nil
        }
    }
}

extension ComparisonReport {
    package static let metricName = "holdfast_rows_differ"
}

extension RegionStatus {
    /// Returns this region's labelled samples for the gauge `regionState` or `awaitsReadmission`; empty for any other
    /// metric.
    package func samples(_ name: MetricName) -> [([(String, String)], MetricValue)] {
        let region = ("region", region.rawValue)
        return switch name {
        case .regionState:
            RegionState.allCases.map { ([region, ("state", $0.rawValue)], .whole($0 == state ? 1 : 0)) }
        case .awaitsReadmission: [([region], .whole(awaitsReadmission ? 1 : 0))]
        default: []
        }
    }
}

/// The gauges about a member of a cluster itself.
package enum ReplicaMetricName: String, CaseIterable, Sendable {
    case stopped = "holdfast_replica_stopped"
    case logReachable = "holdfast_log_reachable"
    case restoreIgnored = "holdfast_restore_ignored"
    case leaseHeld = "holdfast_lease_held"
    case leaseWaitsForBacklog = "holdfast_lease_waits_for_backlog"

    package var help: String {
        switch self {
        case .stopped: "1 if the replica has stopped; its log has the reason."
        case .logReachable: "1 while the replicated log accepts writes from this replica."
        case .restoreIgnored: "1 if the application has restored an older snapshot, which this plug has ignored."
        case .leaseHeld: "1 while this member of an outbox may begin writes."
        case .leaseWaitsForBacklog: "1 while the region has been promoted, and waits for the previous primary's writes."
        }
    }
}

/// The gauges of one controller or replica, which its periodic work updates.
///
/// A gauge is created for each value, so that it also reaches a backend that was bootstrapped after the store opened.
package struct StoreGauges: Sendable {
    private let scope: MetricScope
    private let growth = Lock(QueueGrowth())
    /// The gauges that were reported for each region, by name and labels.
    private let reported = Lock<[RegionID: [[String]: Gauge]]>([:])

    package init(_ scope: MetricScope) { self.scope = scope }

    private func record(_ value: Double, _ name: String, _ labels: MetricScope.Labels, of region: RegionID) {
        let gauge = scope.gauge(name, labels)
        gauge.record(value)
        reported.withLock { $0[region, default: [:]][[name] + labels.map(\.1)] = gauge }
    }

    /// Updates the gauges of all queues, and removes those of the regions that no longer have one.
    package func report(_ queues: [QueueStatistics], _ limits: TotalLimits, now: Timestamp) {
        guard scope.needsGauges else { return }
        scope.gauge(MetricName.totalLimitRatio.rawValue).record(limits.pressure(on: queues) ?? 0)
        for queue in queues {
            let (region, labels) = (queue.region, queue.region.metricLabels)
            for name in MetricName.allCases {
                if let value = name.value(of: queue, now: now) {
                    record(value.number, name.rawValue, labels, of: region)
                }
            }
            let added = growth.withLock { $0.record(queue, now: now) }
            record(Double(added), MetricName.queueGrowth.rawValue, labels, of: region)
        }
        let stale = reported.withLock { reported in
            Set(reported.keys).subtracting(queues.map(\.region)).compactMap { reported.removeValue(forKey: $0) }
        }
        for gauge in stale.flatMap(\.values) { gauge.destroy() }
    }

    /// Updates the gauges of a region's state.
    ///
    /// `rowsDiffer`: Whether the comparison has found a difference; nil without write-ahead replication. That gauge has
    /// no labels for the table and the range, because their series would accumulate.
    package func report(_ status: RegionStatus, rowsDiffer: Bool?) {
        guard scope.needsGauges else { return }
        for name in [MetricName.regionState, .awaitsReadmission] {
            for (labels, value) in status.samples(name) {
                record(value.number, name.rawValue, labels, of: status.region)
            }
        }
        guard let rowsDiffer else { return }
        record(rowsDiffer ? 1 : 0, ComparisonReport.metricName, status.region.metricLabels, of: status.region)
    }

    package func report(_ unqueued: [UnqueuedWrites]) {
        scope.gauge(MetricName.unqueuedWrites.rawValue).record(Double(unqueued.totalCount))
    }

    package func report(_ name: ReplicaMetricName, _ value: Bool) { scope.gauge(name.rawValue).record(value ? 1 : 0) }
}

extension [UnqueuedWrites] {
    /// The number of writes for all regions together.
    package var totalCount: UInt64 { reduce(0) { $0 &+ $1.count } }
}
