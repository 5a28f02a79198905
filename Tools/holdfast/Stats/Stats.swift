import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Stats: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "stats",
        abstract: "Break down the queued entries by key prefix, origin, kind, size and age.",
        discussion: """
            The report also lists the most frequent keys and the largest entries. Sizes count keys, values and clocks \
            before compression. The compression ratio applies to the whole queues, regardless of filters. Works while \
            another process has the store open.

            A key's prefix ends after its first colon or slash, or, if it has neither, before its first digit. With \
            --key-prefix, keys are grouped by what follows that text.

            With more than 32,768 distinct keys or prefixes, their counts may be lower bounds. A table marks such \
            counts with >=, and the 'error' field gives the maximum undercount.

            Examples:
              holdfast stats ./store --region eu-west-1
              holdfast stats ./store --key-prefix user: --since 1h --limit 20
            """
    )

    @OptionGroup var argument: StorePath
    @OptionGroup var regions: RegionFilter
    @OptionGroup(title: "Filters") var filter: EntryFilter
    @Option(help: "The maximum number of prefixes, origins, keys and largest entries to list.")
    var limit = 10
    @OptionGroup var format: FormatOption

    func validate() throws {
        guard (1...1000).contains(limit) else { throw ValidationError("--limit must be 1 to 1000.") }
    }

    func run() throws {
        var scan = try QueueScan(try argument.openReader(), argument.store)
        let selection = try filter.selection(at: scan.now)
        var statistics = EntryStatistics(now: scan.now, largestCount: limit, prefixStart: selection.prefix?.count ?? 0)
        var report = StatsReport()
        for queue in try scan.queues(of: regions) {
            let (region, before) = (queue.region, statistics.total)
            try scan.forEachSummary(in: queue, selection) { entry, key in statistics.add(entry, key: key, of: region) }
            let tally = Tally(
                entries: statistics.total.entries - before.entries,
                bytes: statistics.total.bytes - before.bytes
            )
            report.add(queue, tally)
        }
        report.add(statistics, limit: limit)
        try report.print(format.forList)
        try scan.checkDamage(others: "counted")
    }
}
