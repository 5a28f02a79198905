import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

struct DeadLetterQueue: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dlq",
        abstract: "List dead letters, queue them again, or discard them.",
        discussion: """
            A write becomes a dead letter when its region has rejected it as often as 'region replay' allows, when its \
            key already has a dead letter under the 'parkKey' policy, or when you set it aside with 'park'. The store \
            keeps it, with the reason, until it is retried or dropped.

            Examples:
              holdfast dlq list ./store
              holdfast dlq retry ./store --region eu-west-1 --all
            """,
        subcommands: [List.self, Show.self, Export.self, Retry.self, Drop.self]
    )

    /// The options of the subcommands that change dead letters.
    struct Changed: ParsableArguments {
        @OptionGroup var argument: StoreArgument
        @Option(help: "The region that the dead letters belong to.", completion: .regions, transform: regionArgument)
        var region: RegionID
        @OptionGroup(title: "Filters") var filter: EntryFilter
        @Flag(help: "Select every dead letter of the region.")
        var all = false

        func validate() throws { try filter.checkGiven(all: all, "dead letters") }

        /// Finds the selected dead letters; throws if a given position has none, or if a filter matches none.
        func find() throws -> (selection: EntrySelection, positions: Set<UInt64>) {
            let reader = try argument.openReader()
            let selection = try filter.selection(at: try QueueScan(reader, argument.store).now)
            var found: Set<UInt64> = []
            try reader.eachDeadLetter(region, selection) { found.insert($0.position).inserted }
            try selection.checkLetters(found, region, argument.store)
            return (selection, found)
        }
    }

    /// The options and the output of the subcommands that print dead letters.
    struct Printed: ParsableArguments {
        @OptionGroup var argument: StoreArgument
        @OptionGroup var regions: RegionFilter
        @OptionGroup(title: "Filters") var filter: EntryFilter
        @Option(help: "The maximum number of dead letters to print, across all regions.")
        var limit: Int?

        func validate() throws {
            try checkLimit(limit)
            guard regions.names.count == 1 || filter.positions.isEmpty else {
                throw ValidationError("--position needs exactly one --region.")
            }
        }

        func print(_ values: ValueForm, _ format: Format) throws {
            let reader = try argument.openReader()
            let scan = try QueueScan(reader, argument.store)
            let (selection, limit) = (try filter.selection(at: scan.now), limit ?? .max)
            let printer = ListPrinter(format)
            for region in try scan.queues(of: regions).map(\.region) where printer.count < limit {
                var found: Set<UInt64> = []
                try reader.eachDeadLetter(region, selection) { letter in
                    if !selection.positions.isEmpty { found.insert(letter.position) }
                    try printer.row(letter.json(values), letter.cells(values))
                    return printer.count < limit
                }
                if !selection.positions.isEmpty, printer.count < limit {
                    try selection.checkLetters(found, region, argument.store)
                }
            }
            let none = filter.key.map { "No dead letter has the key '\(printable($0))'." }
            try printer.end(empty: none ?? (selection.isAll ? "There are no dead letters." : "No dead letter matches."))
            if format != .table, printer.count == 0, let none { errorOutput("holdfast: \(none)") }
        }
    }
}

extension EntrySelection {
    /// Throws if a requested position is not in `found`, or if a filter matches no dead letter.
    func checkLetters(_ found: Set<UInt64>, _ region: RegionID, _ store: String) throws {
        let missing = positions.subtracting(found).sorted()
        guard !missing.isEmpty || !isAll && found.isEmpty else { return }
        let ofKey = key.flatMap { self == Self(key: $0) ? "of key '\(String(decoding: $0, as: UTF8.self))'" : nil }
        throw Failure(
            .notFound,
            "Region '\(region)' has no dead letter "
                + "\(missing.first.map { "at position \($0)" } ?? ofKey ?? "that matches").",
            next: "holdfast dlq list \(shellQuoted(store)) --region \(region)",
            [("region", region.json), ("positions", missing.json)]
        )
    }

    /// Converts the filters to the selection that the store's dead-letter commands take.
    ///
    /// `found`: The positions of the dead letters that match the filters.
    func letters(_ found: Set<UInt64>) -> DeadLetterSelection {
        if let key, self == Self(key: key) { return .key(key) }
        return isAll ? .all : .positions(found)
    }
}
