import ArgumentParser
import Holdfast
import Platform
import ToolOptions

/// The option `--overflow`: what an append does that would exceed a queue's limit.
enum OverflowArgument: String, CaseIterable, ExpressibleByArgument, Sendable {
    case reject, dropOldest

    var policy: QueueLimits.Overflow { self == .reject ? .reject : .dropOldest }
}

struct Init: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "init",
        abstract: "Create a store for a new deployment.",
        discussion: """
            The directory is created with mode 0700; its parent must exist. One region is primary, the others are \
            secondary. All are healthy, and the epoch is 1.

            The service that opens the store sends the heartbeats of the local region. To notice the failure of the \
            primary, run it in another region, and name the primary with --primary.

            Example:
              holdfast init ./store --local us --regions us,eu,ap \\
                --tiers 'us,eu;ap' --suspect-after-ms 15000
            """
    )

    @OptionGroup var argument: StorePath
    @Option(help: "The region of the service that opens the store.", transform: regionArgument)
    var local: RegionID
    @Option(help: "The region that leads first (default: the local one).", transform: regionArgument)
    var primary: RegionID?
    @Option(help: "All regions, separated by commas.", transform: regionsArgument)
    var regions: [RegionID]
    @Option(
        help: ArgumentHelp(
            "The regions that may be promoted, best tier first: commas inside a tier, semicolons between tiers. "
                + "Default: all regions in one tier.",
            valueName: "a,b;c"
        ),
        transform: tiersArgument
    )
    var tiers: [[RegionID]] = []
    @Option(
        help: ArgumentHelp(
            "How long a region may be silent before it becomes suspect; without a unit, in milliseconds.",
            valueName: "duration"
        )
    )
    var suspectAfterMs = NumberOrDuration<1>(milliseconds: 15_000)
    @Option(help: ArgumentHelp("Turn leases of this length on: see 'region lease'.", valueName: "duration"))
    var lease: DurationArgument?
    @Option(help: "The number of events that the history keeps; 0: none.")
    var historyCapacity = 256
    @Option(help: "The most entries in each queue.")
    var limitEntries: UInt64?
    @Option(help: ArgumentHelp("The most bytes in each queue, as stored, such as 10GiB.", valueName: "size"))
    var limitBytes: ByteCount?
    @Option(help: "What an append does that would exceed a limit: reject or dropOldest.")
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
