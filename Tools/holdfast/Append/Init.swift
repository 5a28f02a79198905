import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastToolOptions

/// The `--overflow` option: what happens to an append that would exceed a queue's limit.
enum OverflowArgument: String, CaseIterable, ExpressibleByArgument, Sendable {
    case reject, dropOldest

    var policy: QueueLimits.Overflow { self == .reject ? .reject : .dropOldest }
}

struct Init: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "init",
        abstract: "Create a store for a new deployment.",
        discussion: """
            The directory is created with mode 0700, and its parent must exist. One region is the primary, and the \
            others are secondaries. All regions start healthy, at epoch 1.

            The service that opens the store sends the heartbeats of the local region. To detect a failure of the \
            primary, run that service in another region, and name the primary with --primary.

            Example:
              holdfast init ./store --local us --regions us,eu,ap \\
                --tiers 'us,eu;ap' --suspect-after-ms 15000
            """
    )

    @OptionGroup var argument: StorePath
    @Option(help: "The region of the service that opens the store.", transform: regionArgument)
    var local: RegionID
    @Option(help: "The initial primary (default: the local region).", transform: regionArgument)
    var primary: RegionID?
    @Option(help: "All regions, separated by commas.", transform: regionsArgument)
    var regions: [RegionID]
    @Option(
        help: ArgumentHelp(
            "The regions that may be promoted, in tiers of descending priority. Separate regions with commas and "
                + "tiers with semicolons. Default: all regions in one tier.",
            valueName: "a,b;c"
        ),
        transform: tiersArgument
    )
    var tiers: [[RegionID]] = []
    @Option(
        help: ArgumentHelp(
            "How long a region may go without a heartbeat before it becomes suspect. A number without a unit is in "
                + "milliseconds.",
            valueName: "duration"
        )
    )
    var suspectAfterMs = NumberOrDuration<1>(milliseconds: 15_000)
    @Option(help: ArgumentHelp("The duration of a lease; see 'region lease'.", valueName: "duration"))
    var lease: DurationArgument?
    @Option(help: "The number of events that the history keeps; 0 keeps none.")
    var historyCapacity = 256
    @Option(help: "The maximum number of entries in each queue.")
    var limitEntries: UInt64?
    @Option(help: ArgumentHelp("The maximum stored size of each queue, such as 10GiB.", valueName: "size"))
    var limitBytes: ByteCount?
    @Option(help: "What to do when an append would exceed a limit: reject or dropOldest.")
    var overflow = OverflowArgument.reject
    @OptionGroup var format: FormatOption

    func run() async throws {
        let store = argument.store
        try checkNewDirectory(store)
        var configuration = FailoverConfiguration(
            local: local,
            regions: regions,
            tiers: tiers,
            suspectAfterMilliseconds: suspectAfterMs.milliseconds,
            historyCapacity: historyCapacity
        )
        configuration.firstPrimary = primary
        configuration.leaseMilliseconds = lease.map { Int64(clamping: $0.milliseconds) }
        let limits = QueueLimits(entriesMax: limitEntries, bytesMax: limitBytes?.bytes, overflow: overflow.policy)
        let controller = try await RegionFailoverController.create(
            at: store,
            configuration: configuration,
            limits: limits,
            options: .tool
        )
        let identity = controller.storeID
        await controller.close()
        if case .overlay(let name)? = try? FileSystem.kind(at: store) {
            errorOutput(
                "holdfast: \(store) is on \(name). Move it to a separate volume, so that it survives the container."
            )
        }
        let next = "holdfast append \(shellQuoted(store)) --region \(regions.last?.rawValue ?? "") --incarnation 0 FILE"
        try format.forObject.print([
            Field("store", store, as: "created"), Field("uuid", identity.description),
            Field("local", local).inTable(if: primary != nil), Field("primary", primary ?? local),
            Field("regions", regions), Field(json: "epoch", 1), Field(text: "next", next),
        ])
    }
}
