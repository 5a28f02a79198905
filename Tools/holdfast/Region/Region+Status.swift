import ArgumentParser
import HoldfastCore

extension Region {
    struct Status: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "status",
            abstract: "Show each region's role, health and backlog.",
            discussion: """
                The 'silence' column is the time since the region's last heartbeat, as of the store's last commit. It \
                does not grow while the store is closed.

                Examples:
                  holdfast region status ./store
                  holdfast region status ./store --region eu-west-1 --format json
                """
        )

        @OptionGroup var argument: StoreArgument
        @OptionGroup private var named: RegionOption
        @OptionGroup var format: FormatOption

        private var region: RegionID? { named.given }

        func run() throws {
            let state = try argument.openReader().state()
            try state.check(region, argument.store)
            let printer = ListPrinter(format.forList)
            for (status, queue) in state.regions where region == nil || status.region == region {
                try printer.row(state.machine.fields(status, queue, now: state.now) + [Field(flags: queue.flags)])
            }
            let shown = state.queues.filter { region == nil || $0.region == region }
            try printer.end(
                empty: "The deployment has no region.",
                notes: (shown.map(\.pauseText) + [state.machine.closingText]).compactMap(\.self)
            )
        }
    }
}

extension FailoverMachine.Snapshot {
    func fields(_ status: RegionStatus, _ queue: QueueStatistics, now: Timestamp) -> [Field] {
        let silence = silenceMilliseconds(status)
        return [
            Field("region", status.region), Field("role", status.role.rawValue), Field("state", status.state.rawValue),
            Field("silenceMs", silence, as: "silence", durationText(silence)),
        ]
            + queue.fields(now: now).dropFirst().map { field in
                // From the queue, a table shows only the number of entries and the age of the oldest.
                field.inTable(if: field.name == "entries" || field.name == "oldestMs")
            }
    }
}
