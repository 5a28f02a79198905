package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// The metrics of the regions and their queues, which the tool and the node both report.
package struct QueueMetrics: Sendable {
    /// A queue's totals from the table `lost`, for the two reasons that the region's row does not count separately.
    private struct LedgerCounts {
        /// The number of dead letters that were discarded.
        var discarded: UInt64 = 0
        /// The number of entries that were lost because their block was damaged.
        var damaged: UInt64 = 0
    }

    private typealias Samples = [([(String, String)], Exposition.Value)]

    package let queues: [QueueStatistics]
    /// The findings of the comparison of rows; nil without write-ahead replication.
    package let comparison: ComparisonReport?
    private let limits: TotalLimits
    private let unqueuedWrites: UInt64
    /// The numbers of discarded and damaged entries of each queue, keyed by the queue's number.
    private let counts: [UInt32: LedgerCounts]

    package init(_ view: borrowing StoreView) throws(HoldfastError) {
        var counts: [UInt32: LedgerCounts] = [:]
        try view.scan(.lost) { (key, value) throws(HoldfastError) in
            let (place, row) = try format("A row of the table 'lost'") { () throws(FormatError) in
                try LostRow.read(key, value)
            }
            switch row.reason {
            case .discarded: counts[place.queue, default: .init()].discarded &+= row.entries
            case .damaged: counts[place.queue, default: .init()].damaged &+= row.entries
            case .dropped, .expired, .removed, .missing, .deleted, .parked, .moved: break
            }
            return true
        }
        self.counts = counts
        queues = try view.queueStatistics()
        limits = try view.totalLimits()
        unqueuedWrites = view.superblock.unqueued.totalCount
        comparison = view.superblock.hasWAL ? try view.superblock.comparisonReport() : nil
    }

    /// Adds every library metric that can be computed from the stored state.
    ///
    /// `namesRows`: Whether labels may contain the application's table names and primary keys.
    package func add(to exposition: inout Exposition, _ statuses: [RegionStatus], now: Timestamp, namesRows: Bool) {
        for name in MetricName.allCases {
            guard let (kind, help) = name.known else { continue }
            let samples: Samples =
                switch name {
                // These two metrics cover all queues together, so they have no `region` label.
                case .totalLimitRatio: [([], .real(limits.pressure(on: queues) ?? 0))]
                case .unqueuedWrites: [([], .whole(unqueuedWrites))]
                case .lostWrites: queues.flatMap(lost)
                case .regionState, .awaitsReadmission: statuses.flatMap { $0.samples(name) }
                default:
                    queues.compactMap { queue in
                        name.value(queue, discarded: counts[queue.queue]?.discarded ?? 0, now: now).map {
                            ([("region", queue.region.rawValue)], $0)
                        }
                    }
                }
            exposition.add(name.rawValue, kind, help: help, samples)
        }
        if let comparison { add(comparison, to: &exposition, namesRows: namesRows) }
    }

    private func add(_ report: ComparisonReport, to exposition: inout Exposition, namesRows: Bool) {
        let differences: Samples = queues.flatMap { queue -> Samples in
            let region = ("region", queue.region.rawValue)
            let places = Set(report.differences.filter { $0.region == queue.region }.map { [$0.table, $0.range] })
            guard namesRows, !places.isEmpty else { return [([region], .whole(places.isEmpty ? 0 : 1))] }
            return places.sorted { $0.lexicographicallyPrecedes($1) }.map {
                ([region, ("table", printable($0[0])), ("range", printable($0[1]))], .whole(1))
            }
        }
        let help = "1 while the region's rows differ from those of other regions."
        exposition.add(ComparisonReport.metricName, .gauge, help: help, differences)
        exposition.add(
            "holdfast_rows_compared",
            .gauge,
            help: "1 while the region takes part in the comparison of rows, and has been through a whole pass.",
            queues.map { ([("region", $0.region.rawValue)], .whole(report.gap(of: $0.region) == nil ? 1 : 0)) }
        )
    }

    /// The lost entries of a queue for each reason; their sum is the counter `lost` of the region's row.
    private func lost(_ queue: QueueStatistics) -> Samples {
        let damaged = min(queue.lost, counts[queue.queue]?.damaged ?? 0)
        return [(LostRow.Reason.damaged, damaged), (.missing, queue.lost - damaged)].map { reason, count in
            ([("region", queue.region.rawValue), ("reason", reason.name)], .whole(count))
        }
    }
}
