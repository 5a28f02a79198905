import ArgumentParser
import Holdfast
import ToolOptions

struct Queues: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "queues",
        abstract: "Show each region's queue: its entries, their age, and what happened to the earlier ones.",
        discussion: """
            Works while another process has the store open. With --watch, the numbers are read repeatedly. A terminal \
            shows a live view until q or Ctrl-C; otherwise the output is one line per region and reading, or one JSON \
            object with --format jsonl.

            In the live view, 'left' is the time until the queue is empty at the current rate. It is 'grows' if more \
            entries arrive than leave, and 'steady' if the queue does not change. If not all regions fit on the screen, \
            those with problems come first. If a service has the store open, the view has the last error of each region \
            to which that service sends.

            Each accepted entry also counts as one of: queued (entries), acknowledged, drained, dropped (by a limit, \
            'drop' or 'dlq drop'), dead (a dead letter) or lost (damaged or missing). 'lost' lists \
            the positions of dropped and lost entries.

            Examples:
              holdfast queues ./store --format jsonl
              holdfast queues ./store --watch --interval 2s
            """
    )

    @OptionGroup var argument: StorePath
    @OptionGroup var regions: RegionFilter
    @OptionGroup var format: FormatOption
    @Flag(help: "Show every column of the table.")
    var wide = false
    @Flag(help: "Read and print the numbers repeatedly.")
    var watch = false
    @Option(
        help: ArgumentHelp(
            "With --watch: the time between two readings, such as 500ms or 2min; default: 1s.",
            valueName: "duration"
        )
    )
    var interval: DurationArgument?
    @Option(help: "With --watch: end after this number of readings.")
    var limit: Int?
    @Option(help: .hidden)
    var count: Int?
    @Option(help: "Use colours: auto (on a terminal, unless NO_COLOR is set), always or never.")
    var color = ColorChoice.auto

    func validate() throws {
        try checkLimit(limit)
        try checkLimit(count, "--count")
        if let interval, !(100...86_400_000).contains(interval.milliseconds) {
            throw ValidationError("--interval must be 100ms to 24h.")
        }
        guard !watch else {
            if format.format == .json || format.format == .csv {
                throw ValidationError("With --watch the formats are table and jsonl.")
            }
            return
        }
        if limit != nil { throw ValidationError("--limit needs --watch.") }
        if count != nil { throw ValidationError("--count needs --watch.") }
        if interval != nil { throw ValidationError("--interval needs --watch.") }
    }

    func run() throws {
        argument.waitForReplica()
        guard !watch else {
            return try QueueWatch(
                store: argument.given,
                regions: regions,
                isJSON: format.format == .jsonl,
                intervalMilliseconds: Int64(interval?.milliseconds ?? 1000),
                count: limit ?? count,
                style: Style(color)
            ).run()
        }
        let look = try QueuesSnapshot(at: argument.store, of: regions)
        let hasLimits = look.queues.contains { $0.limitUse(at: look.time) != nil }
        let printer = ListPrinter(format.forList, style: Style(color))
        for queue in look.queues {
            try printer.row(queue.fields(now: look.time, isWide: wide || format.format == .csv, hasLimits: hasLimits))
        }
        try printer.end(empty: "The deployment has no region.", notes: look.queues.compactMap(\.pauseText))
        if let failure = look.damage(argument.store) { throw failure }
    }
}
