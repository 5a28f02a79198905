import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

/// The metrics that the tool adds to the library's queue metrics, about the store, its primary and its data file.
enum ToolMetricName: String, CaseIterable {
    case storeInfo = "holdfast_store_info"
    case storeOpen = "holdfast_store_open"
    case epoch = "holdfast_epoch"
    case actingPrimary = "holdfast_acting_primary"
    case lastTransaction = "holdfast_last_transaction"
    case fileBytes = "holdfast_data_file_bytes"
    case freeBytes = "holdfast_data_file_free_bytes"

    /// The help text of the metric, which must match `Documentation/Metrics.md`.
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
    var metrics: QueueMetrics
    var space: StoreView.Space
    var fileBytes: UInt64
    var isOpen: Bool
    /// The state of the replica in the directory; nil for any other store.
    var member: MemberState?
    var hasIgnoredRestore: Bool

    /// The metrics in the Prometheus text format, which depends only on the store's state and the current time.
    var text: String {
        var exposition = Exposition()
        metrics.add(to: &exposition, state.machine.regions, now: state.now, namesRows: true)
        for name in ToolMetricName.allCases { exposition.add(name.rawValue, .gauge, help: name.help, samples(name)) }
        if let member {
            exposition.add(.stopped, member.failure != nil)
            if hasIgnoredRestore { exposition.add(.restoreIgnored, true) }
            if let isReachable = member.isLogReachable { exposition.add(.logReachable, isReachable) }
        }
        return exposition.text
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
            ("mode", superblock.mode == .local ? "local" : "replicated"), ("version", programVersion),
        ]
    }
}
