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

    /// Reports whether the comparison has found a difference in the region's database.
    ///
    /// swift-metrics keeps a series until it is destroyed, so this gauge has no labels for the table and the range.
    package func report(rowsDiffer: Bool) {
        Gauge(label: ComparisonReport.metricName, dimensions: [("region", region.rawValue)]).record(rowsDiffer ? 1 : 0)
    }

    /// Reports the gauges of the region's state.
    package func report() {
        for name in [MetricName.regionState, .awaitsReadmission] {
            for (labels, value) in samples(name) {
                Gauge(label: name.rawValue, dimensions: labels).record(value.number)
            }
        }
    }
}

/// The gauges of one store's queues, which the controller updates in each round of its periodic work (`tick`).
package struct QueueGauges: Sendable {
    private let growth = Lock(QueueGrowth())

    package init() {}

    /// Reports the fraction of the store-wide limits that all queues together use; nil means no limits, and is reported
    /// as 0.
    package func report(total use: Double?) {
        Gauge(label: MetricName.totalLimitRatio.rawValue).record(use ?? 0)
    }

    /// Updates all gauges of one queue from its statistics.
    package func report(_ queue: QueueStatistics, now: Timestamp) {
        for name in MetricName.allCases {
            if let value = name.value(of: queue, now: now) { name.gauge(queue.region).record(value.number) }
        }
        MetricName.queueGrowth.gauge(queue.region).record(growth.withLock { $0.record(queue, now: now) })
    }
}
