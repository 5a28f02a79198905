import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct Records: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "records",
        abstract: "List the queued entries.",
        discussion: """
            Values are printed only with --values. Works while another process has the store open: entries that are \
            acknowledged meanwhile may be missing, and those appended meanwhile are not listed.

            Examples:
              holdfast records ./store --region eu-west-1 --from 100 --to 199
              holdfast records ./store --key user:7 --values utf8
              holdfast records ./store --since 15min --format csv > recent.csv
              holdfast records ./store --key-prefix user: --reverse --limit 10
            """
    )

    @OptionGroup var argument: StorePath
    @OptionGroup var regions: RegionFilter
    @OptionGroup(title: "Filters") var filter: EntryFilter
    @Option(help: "The maximum number of entries to list, across all regions.")
    var limit: UInt64?
    @Flag(help: "List the newest entries first.")
    var reverse = false
    @Option(help: "How values are printed.")
    var values = ValueForm.lengthAndHash
    @OptionGroup var format: FormatOption

    func validate() throws { try checkLimit(limit) }

    func run() throws {
        var scan = try QueueScan(try argument.openReader(), argument.store)
        let selection = try filter.selection(at: scan.now)
        let printer = ListPrinter(format.forList)
        // Read the option once, because accessing its property wrapper costs more than printing a number.
        let values = values
        var left = limit ?? .max
        for queue in try scan.queues(of: regions) where left > 0 {
            let region = queue.region
            try scan.forEach(in: queue, selection, reversed: reverse) { entry in
                try printer.row(entry, of: region, values)
                left -= 1
                return left > 0
            }
        }
        try printer.end(empty: "No queued entry matches.")
        try scan.checkDamage(others: "listed")
    }
}
