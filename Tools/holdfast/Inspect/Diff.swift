import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

struct Diff: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "diff",
        abstract: "Compare two stores, and show the writes that only one of them has.",
        discussion: """
            The table format prints a summary, followed by the first ranges of writes that differ. The writes of a \
            range are queued in only one store, were accepted by only one store, or are queued in both with different \
            content. For writes that are queued in only one store, the row gives their state in the other: never \
            accepted, left the queue, or forgotten. Positions are shown where they are comparable. Any other \
            difference appears as a 'state' row. The other formats list all ranges, or only the totals with --summary.

            Either store can be a backup or a replica's directory, and both are checked first. A store that is in use \
            is compared as of one commit. The exit code is 0 if the stores are equal, and 1 if they differ.

            Examples:
              holdfast diff ./store ./backup
              holdfast diff ./a ./b --region eu-west-1 --format jsonl
            """
    )

    @Argument(help: "The first store's directory, which the output calls a.", completion: .directory)
    var first: String
    @Argument(help: "The second store's directory, which the output calls b.", completion: .directory)
    var second: String
    @Option(help: "Compare only this region.", completion: .regions, transform: regionArgument)
    var region: RegionID?
    @Flag(help: "Print only the summary.")
    var summary = false
    @Option(help: "The maximum number of ranges to list (default: 20 in a table, otherwise all).")
    var limit: Int?
    @OptionGroup var waiting: WaitOption
    @OptionGroup var format: FormatOption

    func validate() throws {
        try checkPath(first)
        try checkPath(second)
        try checkLimit(limit)
    }

    func run() throws {
        let (here, there) = (try ClosedStore(snapshotOf: first), try ClosedStore(snapshotOf: second))
        defer { withExtendedLifetime((here, there)) {} }
        try here.checkIntegrity()
        try there.checkIntegrity()
        let regions = try StoreDiff.regions(here.reader, there.reader).filter(isSelected)
        if let region, regions.isEmpty { throw HoldfastError.unknownRegion(region).at(here.reader.path) }
        let (format, printer) = (format.forList, ListPrinter(format.forList))
        let most = summary ? 0 : limit ?? (format == .table ? 20 : .max)
        // Buffer a table's rows, because the summary is printed first but is complete only at the end.
        var (sums, waiting, ranges) = (DiffSummary(), [[Field]](), 0)
        func list(_ row: [Field]) throws { if format == .table { waiting.append(row) } else { try printer.row(row) } }
        for region in regions {
            try StoreDiff.compare(region, in: here.reader, and: there.reader) { item in
                sums.add(item, of: region)
                ranges += 1
                if ranges <= most { try list(fields(region, item)) }
            }
        }
        for state in try StoreDiff.compareState(here.reader, there.reader) where isSelected(state.region) {
            sums.add(state)
            if !summary, format != .table { try list(fields(state.region, differing: state.names)) }
        }
        if format == .table, !sums.isEmpty {
            try Output().print(
                ["a: \(printable(first))", "b: \(printable(second))", ""] + sums.lines + (waiting.isEmpty ? [] : [""])
            )
        }
        for row in summary && format != .table ? sums.rows : waiting { try printer.row(row) }
        let more = ranges > most ? ["\(ranges - most) more ranges: use --limit, or --format csv for all."] : []
        if format != .table || sums.isEmpty || !waiting.isEmpty {
            try printer.end(empty: "The stores are equal.", notes: more)
        }
        if !sums.isEmpty { throw ExitStatus.other.exitCode }
    }

    private func isSelected(_ name: RegionID?) -> Bool { region == nil || name == region }

    /// The output row for a range of differing writes (`item`), or else for the parts of the state that `names` lists.
    private func fields(_ region: RegionID?, _ item: StoreDiff.Item? = nil, differing names: [String] = []) -> [Field] {
        let (range, positions) = (item?.range, item?.positions)
        let side = item.map { $0.kind == .content ? "both" : $0.side.name }
        let count = range.map { $0.countLessOne == .max ? "all" : "\($0.countLessOne + 1)" }
        let fields = [
            Field("region", region), Field("in", item?.side.name, as: "only in", side),
            Field("what", item?.kind.rawValue ?? "state"), Field("origin", range?.origin).optional(rank: 2),
            Field("incarnation", range?.incarnation).optional(rank: 0), Field("first", range?.first),
            Field("last", range?.last),
            Field(text: "writes", count ?? "-", isNumber: true).optional(rank: 1),
            Field(text: "positions", positions?.text ?? "-"),
            Field(json: "firstPosition", positions?.lowerBound), Field(json: "lastPosition", positions?.upperBound),
            item.map { Field("other", $0.other?.rawValue, as: "in the other") }
                ?? Field("differs", names, as: "in the other"),
        ]
        return fields.map(\.unlessNull)
    }
}
