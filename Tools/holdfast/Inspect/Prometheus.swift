import Holdfast
import TextFormats

/// The metrics that only the tool reports, because they describe the store from outside.
enum ToolMetricName: String, CaseIterable {
    case storeInfo = "holdfast_store_info"
    case storeOpen = "holdfast_store_open"
    case epoch = "holdfast_epoch"
    case actingPrimary = "holdfast_acting_primary"
    case lastTransaction = "holdfast_last_transaction"
    case fileBytes = "holdfast_data_file_bytes"
    case freeBytes = "holdfast_data_file_free_bytes"

    /// The help text of the metric, the same as in the article "Metrics".
    var help: String {
        switch self {
        case .storeInfo: "Always 1; its labels describe the store."
        case .storeOpen: "1 while a process has the store open for writing."
        case .epoch: "The epoch, which grows by one with every change of the acting primary."
        case .actingPrimary: "1 for the acting primary, 0 for every other region."
        case .lastTransaction: "The number of the last transaction that changed the store."
        case .fileBytes: "The size of the data file."
        case .freeBytes: "Bytes of pages that are free inside the data file."
        }
    }
}

/// The metrics of a store, for `info --format prometheus`.
struct StoreExposition {
    var path: String
    var state: StoreState
    /// The counts of lost entries of each queue, by the queue's number.
    var settled: [UInt32: LedgerCounts]
    var space: StoreView.Space
    var limits: TotalLimits
    var fileBytes: UInt64
    var isOpen: Bool

    /// The metrics in the Prometheus text format; the same for the same store at the same time.
    var text: String {
        var exposition = Exposition()
        let (queues, now) = (state.queues, state.now)
        for name in MetricName.allCases {
            guard let (kind, help) = name.known else { continue }
            let samples: [([(String, String)], Exposition.Value)] =
                switch name {
                // The only metric that does not belong to a queue.
                case .totalLimitRatio: [([], .real(limits.use(of: queues) ?? 0))]
                case .lostWrites: queues.flatMap(lost)
                case .regionState, .awaitsReadmission: state.machine.regions.flatMap { $0.samples(name) }
                default:
                    queues.compactMap { queue in
                        name.value(queue, discarded: settled[queue.queue]?.discarded ?? 0, now: now).map {
                            ([("region", queue.region.rawValue)], $0)
                        }
                    }
                }
            exposition.add(name.rawValue, kind, help: help, samples)
        }
        for name in ToolMetricName.allCases { exposition.add(name.rawValue, .gauge, help: name.help, samples(name)) }
        return exposition.text
    }

    /// The lost entries of a queue for each reason; their sum is the counter `lost` of the region's row.
    private func lost(_ queue: QueueStatistics) -> [([(String, String)], Exposition.Value)] {
        let damaged = min(queue.lost, settled[queue.queue]?.damaged ?? 0)
        return [(LostRow.Reason.damaged, damaged), (.missing, queue.lost - damaged)].map { reason, count in
            ([("region", queue.region.rawValue), ("reason", reason.name)], .whole(count))
        }
    }

    private func samples(_ name: ToolMetricName) -> [([(String, String)], Exposition.Value)] {
        switch name {
        case .storeInfo: [(information, .whole(1))]
        case .storeOpen: [([], .whole(isOpen ? 1 : 0))]
        case .epoch: [([], .whole(state.machine.epoch))]
        case .actingPrimary:
            state.queues.map { queue in
                ([("region", queue.region.rawValue)], .whole(queue.region == state.machine.actingPrimary ? 1 : 0))
            }
        case .lastTransaction: [([], .whole(space.lastTransaction))]
        case .fileBytes: [([], .whole(fileBytes))]
        case .freeBytes: [([], .whole(space.freeBytes))]
        }
    }

    private var information: [(String, String)] {
        let superblock = state.superblock
        return [
            ("store", path), ("uuid", superblock.store.description), ("format", "\(superblock.version)"),
            ("mode", superblock.mode == .local ? "local" : "replicated"), ("version", toolVersion),
        ]
    }
}

/// Counts by reason from the table `lost`, which the region's row does not have.
struct LedgerCounts {
    /// Dead letters that were discarded.
    var discarded: UInt64 = 0
    /// Entries whose block was found damaged.
    var damaged: UInt64 = 0
}

extension StoreView {
    /// Counts the rows of the table `lost` for each queue, by the queue's number.
    func ledgerCounts() throws(HoldfastError) -> [UInt32: LedgerCounts] {
        var counts: [UInt32: LedgerCounts] = [:]
        try scan(.lost) { (key, value) throws(HoldfastError) in
            let (place, row) = try format("A row of the table 'lost'") { () throws(FormatError) in
                try LostRow.read(key, value)
            }
            switch row.reason {
            case .discarded: counts[place.queue, default: .init()].discarded &+= row.entries
            case .damaged: counts[place.queue, default: .init()].damaged &+= row.entries
            case .dropped, .expired, .removed, .missing: break
            }
            return true
        }
        return counts
    }
}
