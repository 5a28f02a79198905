import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct History: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "history",
        abstract: "List the events in the store's history, oldest first.",
        discussion: """
            The history holds the most recent events, up to its configured capacity. Some events are kept for longer: \
            the last 256 events each about the primary, about a region's state and about the configuration, and the \
            last 128 uses of 'drop', 'park' and 'move'. A failover records two events. Failovers and uses of these \
            three subcommands are listed with their caller and reason. The last 32 restores and migrations are \
            listed too. Works while another process has the store open.

            Example:
              holdfast history ./store --region eu-west-1 --limit 20
            """
    )

    @OptionGroup var argument: StorePath
    @OptionGroup var regions: RegionFilter
    @Option(help: "List only this many of the newest events.")
    var limit: Int?
    @OptionGroup var format: FormatOption

    func validate() throws { try checkLimit(limit) }

    func run() throws {
        let reader = try argument.openReader()
        let entries = try reader.withSnapshot { (view) throws(HoldfastError) in try view.historyEntries() }
        // The history keeps the events of removed regions, so `--region` may name those regions too.
        if !regions.names.isEmpty {
            try regions.check(areAmong: try reader.regions() + entries.compactMap(\.region), in: argument.store)
        }
        let selected = entries.filter { regions.names.isEmpty || $0.region.map(regions.contains) == true }
        let printer = ListPrinter(format.forList)
        for entry in selected.suffix(limit ?? .max) { try printer.row(entry.json, entry.cells) }
        try printer.end(empty: "The history is empty.")
    }
}

extension HistoryEntry {
    fileprivate var cells: [Field] {
        func cells(number: UInt64?, time: Timestamp, name: String, details: String, cause: LeadCause?)
            -> [Field]
        {
            let by = cause.map { "; by \($0.caller)" + ($0.reason.isEmpty ? "" : ": \($0.reason)") } ?? ""
            return [
                Field("number", number).optional(rank: 0), Field("time", time), Field("event", name),
                Field("region", region),
                Field("details", details + by),
            ]
        }
        switch self {
        case .event(let number, let event, let cause):
            return cells(number: number, time: event.at, name: event.name, details: event.details, cause: cause)
        case .removal(let removal):
            let intent = removal.intent
            let target = intent.target.isEmpty ? "" : ", to \(intent.target)"
            let details = "\(counted(removal.entries, "entry", "entries")) at \(intent.positions.text)\(target)"
            return cells(number: nil, time: removal.at, name: removal.name, details: details, cause: intent.cause)
        case .restore(let restore):
            let details =
                "to \(restore.isReplicated ? "replicas" : "a local store"), epoch \(restore.epoch), from the state of "
                + "\(restore.sourceTime.text) in epoch \(restore.sourceEpoch)"
            return cells(number: nil, time: restore.at, name: restore.name, details: details, cause: nil)
        }
    }
}

extension FailoverEvent {
    /// The event's details beyond its name, as text for a user.
    fileprivate var details: String {
        switch kind {
        case .demoted(let epoch): "epoch \(epoch)"
        case .promoted(let replaced, let epoch, let pending), .switchedOver(let replaced, let epoch, let pending):
            "replaced \(replaced), epoch \(epoch), \(counted(pending.entries, "write")) outstanding"
                + (pending.dead > 0 ? ", \(counted(pending.dead, "dead letter"))" : "")
        case .replayed(let entries): counted(entries, "write")
        case .readmitted(let forced): forced ? "forced" : ""
        case .configured(let added, let removed):
            "added \(names(added)), removed \(names(removed))"
        default: ""
        }
    }

    private func names(_ regions: [RegionID]) -> String {
        regions.isEmpty ? "none" : regions.map(\.rawValue).joined(separator: " ")
    }
}
