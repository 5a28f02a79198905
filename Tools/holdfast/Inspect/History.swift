import ArgumentParser
import Holdfast
import TextFormats

struct History: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "history",
        abstract: "List the events in the store's history, oldest first.",
        discussion: """
            The history has the latest events, as many as the configuration keeps. Before them come the last 256 \
            changes each of the acting primary, of regions' states and of the configuration. A failover has its caller and its reason. Works while another \
            process has the store open.

            Example:
              holdfast history ./store --format jsonl
            """
    )

    @OptionGroup var argument: StorePath
    @OptionGroup var format: FormatOption

    func run() throws {
        let entries = try argument.openReader().look { (view) throws(HoldfastError) in try view.historyEntries()
        }
        let printer = ListPrinter(format.forList)
        for entry in entries {
            let event = entry.event
            let cause = entry.cause.map { "; by \($0.caller)" + ($0.reason.isEmpty ? "" : ": \($0.reason)") } ?? ""
            try printer.row(
                entry.json,
                [
                    Field("number", entry.number), Field("time", event.at), Field("event", event.name),
                    Field("region", event.region), Field("details", event.details + cause),
                ]
            )
        }
        try printer.end(empty: "The history is empty.")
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
