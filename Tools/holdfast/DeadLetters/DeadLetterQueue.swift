import ArgumentParser
import Holdfast
import TextFormats

struct DeadLetterQueue: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "dlq",
        abstract: "List dead letters, queue them again, or discard them.",
        discussion: """
            A dead letter is a write that its region refused as often as 'region replay' allows, or whose key has an \
            earlier dead letter. It is kept with the region's reason until it is retried or dropped.

            Examples:
              holdfast dlq list ./store
              holdfast dlq retry ./store --region eu-west-1 --all
            """,
        subcommands: [List.self, Show.self, Export.self, Retry.self, Drop.self]
    )

    /// The options that select dead letters of a region.
    struct Selection: ParsableArguments {
        @Option(
            name: .customLong("position"),
            help: ArgumentHelp(
                "The position that the dead letter had in the queue; can be repeated.",
                valueName: "position"
            )
        )
        var positions: [UInt64] = []
        @Option(help: "Every dead letter of this key.")
        var key: String?
        @Flag(help: "Every dead letter of the region.")
        var all = false

        func validate() throws {
            guard (positions.isEmpty ? 0 : 1) + (key == nil ? 0 : 1) + (all ? 1 : 0) <= 1 else {
                throw ValidationError("Give only one of --position, --key and --all.")
            }
        }

        /// Refuses a command line without a selection.
        func checkGiven() throws {
            guard all || key != nil || !positions.isEmpty else {
                throw ValidationError("Select dead letters with --position N, --key KEY or --all.")
            }
        }

        /// The selection; all dead letters where no option is given.
        var selection: DeadLetterSelection {
            if let key { return .key(Array(key.utf8)) }
            return positions.isEmpty ? .all : .positions(Set(positions))
        }

        /// The selection as options of the command line.
        var words: String {
            if let key { return "--key \(shellQuoted(key))" }
            return positions.isEmpty ? "--all" : positions.map { "--position \($0)" }.joined(separator: " ")
        }

        /// Throws if `found` lacks a selected position, or if no dead letter has the selected key.
        func checkFound(_ found: Set<UInt64>, _ region: RegionID, _ store: String) throws {
            let missing = Set(positions).subtracting(found).sorted()
            guard !missing.isEmpty || key != nil && found.isEmpty else { return }
            let what = missing.first.map { "at position \($0)" } ?? "of key '\(key ?? "")'"
            throw Failure(
                .notFound,
                "Region '\(region)' has no dead letter \(what).",
                next: "holdfast dlq list \(shellQuoted(store)) --region \(region)",
                [("region", region.json), ("positions", missing.json)]
            )
        }
    }
    /// The options and the output of the verbs that print dead letters.
    struct Printed: ParsableArguments {
        @OptionGroup var argument: StoreArgument
        @Option(
            name: .customLong("region"),
            help: ArgumentHelp("Only dead letters of this region; can be repeated.", valueName: "region"),
            completion: .regions,
            transform: regionArgument
        )
        var regions: [RegionID] = []
        @OptionGroup var selection: Selection

        /// Refuses positions without exactly one region.
        func check() throws {
            guard regions.count == 1 || selection.positions.isEmpty else {
                throw ValidationError("--position needs exactly one --region.")
            }
        }

        func print(_ values: ValueForm, _ format: Format) throws {
            let reader = try argument.openReader()
            let known = try reader.regions()
            for region in regions where !known.contains(region) {
                throw HoldfastError.unknownRegion(region).at(argument.store)
            }
            let printer = ListPrinter(format)
            for region in known where regions.isEmpty || regions.contains(region) {
                var found: Set<UInt64> = []
                try reader.eachDeadLetter(region, selection.selection) { letter in
                    if !selection.positions.isEmpty { found.insert(letter.position) }
                    try printer.row(letter.fields(values))
                }
                if !selection.positions.isEmpty { try selection.checkFound(found, region, argument.store) }
            }
            let none = selection.key.map { "No dead letter has the key '\(printable($0))'." }
            try printer.end(empty: none ?? "There are no dead letters.")
            if format != .table, printer.count == 0, let none { talk("holdfast: \(none)") }
        }
    }
}
