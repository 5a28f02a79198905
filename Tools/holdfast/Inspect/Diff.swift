import ArgumentParser
import Holdfast
import StoreTools

struct Diff: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "diff",
        abstract: "Compare two stores, and list the writes that only one of them has.",
        discussion: """
            Each row is a range of writes: queued in one store only, with their state in the other (never accepted, \
            left the queue, forgotten); accepted in one store only; or queued in both with different content. \
            Positions are given where they are comparable. Other differences have a row 'state'. Both stores must be \
            closed, and are checked first. The exit code is 0 if they are equal, and 1 if they differ.

            Examples:
              holdfast diff ./store ./backup
              holdfast diff ./a ./b --region eu-west-1 --format jsonl
            """
    )

    @Argument(help: "The first store's directory.", completion: .directory)
    var first: String
    @Argument(help: "The second store's directory.", completion: .directory)
    var second: String
    @Option(help: "Only this region.", completion: .regions, transform: regionArgument)
    var region: RegionID?
    @OptionGroup var waiting: WaitOption
    @OptionGroup var format: FormatOption

    func validate() throws {
        try checkPath(first)
        try checkPath(second)
    }

    func run() throws {
        let otherwise = ", or compare a copy made by 'holdfast backup'."
        let (here, there) = (
            try ClosedStore(first, otherwise: otherwise), try ClosedStore(second, otherwise: otherwise)
        )
        try here.checkIsWhole()
        try there.checkIsWhole()
        let printer = ListPrinter(format.forList)
        var isKnown = region == nil
        for difference in try StoreDiff.regions(here.reader, there.reader) where isWanted(difference.region) {
            isKnown = true
            for item in difference.items { try printer.row(fields(difference.region, item)) }
        }
        if let region, !isKnown { throw HoldfastError.unknownRegion(region).at(first) }
        for state in try StoreDiff.state(here.reader, there.reader) where isWanted(state.region) {
            try printer.row(fields(state.region, differing: state.names))
        }
        try printer.end(empty: "The stores are equal.")
        if printer.count > 0 { throw ExitStatus.other.exitCode }
    }

    private func isWanted(_ name: RegionID?) -> Bool { region == nil || name == region }

    /// The row for a range of writes, or for other differences.
    private func fields(_ region: RegionID?, _ item: StoreDiff.Item? = nil, differing names: [String] = []) -> [Field] {
        let (range, positions) = (item?.range, item?.positions)
        let side = item.map { $0.kind == .content ? "both" : $0.side == .first ? first : second }
        let count = range.map { $0.countLessOne == .max ? "all" : "\($0.countLessOne + 1)" }
        let fields = [
            Field("region", region), Field("in", item.map { $0.side == .first ? "a" : "b" }, as: "only in", side),
            Field("what", item?.kind.rawValue ?? "state"), Field("origin", range?.origin),
            Field("incarnation", range?.incarnation), Field("first", range?.first), Field("last", range?.last),
            Field(text: "writes", count ?? "-", isNumber: true),
            Field(text: "positions", positions.map { "\($0.lowerBound)-\($0.upperBound)" } ?? "-"),
            Field(json: "firstPosition", positions?.lowerBound), Field(json: "lastPosition", positions?.upperBound),
            item.map { Field("other", $0.other?.rawValue, as: "in the other") }
                ?? Field("differs", names, as: "in the other"),
        ]
        return fields.map(\.unlessNull)
    }
}
