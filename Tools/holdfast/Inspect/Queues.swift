import ArgumentParser
import HoldfastCore
import HoldfastToolOptions

struct Queues: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "queues",
        abstract: "Show each region's queue: its entries, their age, and what happened to the earlier ones.",
        discussion: """
            Works while another process has the store open. With --watch, the command polls the store. On a terminal \
            it shows a live view until you press q or Ctrl-C. Otherwise each sample prints one line per region, which \
            is a JSON object with --format jsonl.

            In the live view, 'left' is the time until the queue is empty at the current rate. It shows 'grows' if \
            more entries arrive than leave, and 'steady' if the backlog does not change. If not all regions fit on the \
            screen, those with problems come first. If a service has the store open, the view also shows the last send \
            error of each region to which that service delivers.

            Each accepted entry is counted in one of these columns: entries (still queued), acknowledged, drained, \
            dropped (by a limit, 'drop' or 'dlq drop'), dead (a dead letter) or lost (damaged or missing). 'holdfast \
            lost' lists the positions of dropped and lost entries.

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
    @Flag(help: "Poll the store, and print the queues at each interval.")
    var watch = false
    @Option(
        help: ArgumentHelp(
            "With --watch: the time between samples, such as 500ms or 2min (default: 1s).",
            valueName: "duration"
        )
    )
    var interval: DurationArgument?
    @Option(help: "With --watch: stop after this number of samples.")
    var limit: Int?
    @Option(help: "Use colours: auto (on a terminal, unless NO_COLOR is set), always or never.")
    var color = ColorChoice.auto

    func validate() throws {
        try checkLimit(limit)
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
                count: limit,
                style: Style(color)
            ).run()
        }
        let snapshot = try QueuesSnapshot(at: argument.store, of: regions)
        let hasLimits = snapshot.queues.contains { $0.limitUse(at: snapshot.time) != nil }
        let printer = ListPrinter(format.forList, style: Style(color))
        for queue in snapshot.queues {
            try printer.row(
                queue.fields(now: snapshot.time, isWide: wide || format.format == .csv, hasLimits: hasLimits)
            )
        }
        try printer.end(empty: "The deployment has no region.", notes: snapshot.queues.compactMap(\.pauseText))
        if let failure = snapshot.damage(argument.store) { throw failure }
    }
}
