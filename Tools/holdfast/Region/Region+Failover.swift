import ArgumentParser
import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

extension Region {
    struct Failover: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "failover",
            abstract: "Show or change the failure detection and failover settings.",
            discussion: """
                Settings that you omit keep their values. This command does not start a failover; use 'region fail' \
                for that. A service that opens the store with 'openOrCreate(at:applying:)' reapplies its own settings \
                each time it starts.

                Examples:
                  holdfast region failover ./store
                  holdfast region failover ./store --automatic on --suspect-after 15s
                """
        )

        enum Switch: String, CaseIterable, ExpressibleByArgument {
            case on, off
        }

        @OptionGroup var argument: StoreArgument
        @Option(help: "Whether to fail over automatically when the primary stops sending heartbeats.")
        var automatic: Switch?
        @Option(
            help: ArgumentHelp(
                "How long a region may go without a heartbeat before it is suspect.",
                valueName: "duration"
            )
        )
        var suspectAfter: DurationArgument?
        @Option(
            help: ArgumentHelp(
                "The regions that may be promoted, preferred tier first. Separate regions with commas and tiers with "
                    + "semicolons. 'none' allows every region.",
                valueName: "a,b;c"
            ),
            transform: { $0 == "none" ? [] : try tiersArgument($0) }
        )
        var tiers: [[RegionID]]?
        @Option(
            help: "The region in which the service that owns the store runs.",
            completion: .regions,
            transform: regionArgument
        )
        var local: RegionID?
        @Option(help: "The number of events to keep in the history; 0 disables it.")
        var historyCapacity: Int?
        @OptionGroup var epoch: EpochOption
        @OptionGroup var format: FormatOption

        func run() async throws {
            var changes: JSONFields = [
                "automaticFailover": automatic.map { $0 == .on }, "tiers": tiers, "local": local,
                "suspectAfterMs": suspectAfter.map { Int64(clamping: $0.milliseconds) },
                "historyCapacity": historyCapacity,
            ]
            if !changes.all.isEmpty {
                if let epoch = epoch.ifEpoch { changes.all.append(("epoch", epoch.json)) }
                _ = try await argument.withStore { [changes] store in try await store.configure(changes) }
            }
            try format.forObject.print(try argument.openReader().state().machine.configuration.fields)
        }
    }
}
