import ArgumentParser
import Holdfast
import TextFormats
import ToolOptions

extension Region {
    struct Failover: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "failover",
            abstract: "Show or change the settings of the failure detector and the failover.",
            discussion: """
                Settings that are not given keep their values. This changes no primary: 'region fail' does that. A service \
                that opens the store with 'openOrCreate(at:applying:)' restores its own settings when it starts.

                Examples:
                  holdfast region failover ./store
                  holdfast region failover ./store --automatic on --suspect-after 15s
                """
        )

        enum Switch: String, CaseIterable, ExpressibleByArgument {
            case on, off
        }

        @OptionGroup var argument: StoreArgument
        @Option(help: "Whether a silent primary is replaced without an operator.")
        var automatic: Switch?
        @Option(help: ArgumentHelp("How long a region may be silent before it becomes suspect.", valueName: "duration"))
        var suspectAfter: DurationArgument?
        @Option(
            help: ArgumentHelp(
                "The regions that may be promoted, best tier first: commas inside a tier, semicolons between tiers; "
                    + "'none' allows every region.",
                valueName: "a,b;c"
            ),
            transform: { $0 == "none" ? [] : try tiersArgument($0) }
        )
        var tiers: [[RegionID]]?
        @Option(
            help: "The region of the service that opens the store.",
            completion: .regions,
            transform: regionArgument
        )
        var local: RegionID?
        @Option(help: "The number of events that the history keeps; 0: none.")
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
