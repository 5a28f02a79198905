import ArgumentParser
import Holdfast
import TextFormats

extension DeadLetterQueue {
    struct Drop: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "drop",
            abstract: "Discard dead letters: their region will not receive them from this store.",
            discussion: """
                They count as dropped. 'holdfast lost' keeps listing their positions, with the reason discarded. \
                Without --yes, only the plan is printed. 'dlq export' saves a copy.

                Example:
                  holdfast dlq drop ./store --region eu-west-1 --position 17 --yes
                """
        )

        @OptionGroup var argument: StoreArgument
        @Option(help: "The region that has not received them.", completion: .regions, transform: regionArgument)
        var region: RegionID
        @OptionGroup var selection: Selection
        @Flag(help: "Apply the plan (default: print it).")
        var yes = false
        @OptionGroup var format: FormatOption

        func validate() throws { try selection.checkGiven() }

        var afterInterruption: String? {
            yes ? "Some dead letters may have been dropped. 'holdfast dlq list' shows those that are left." : nil
        }

        func run() async throws {
            guard yes else { return try printPlan() }
            let (dropped, left) = try await argument.withStore { store in
                let found = try await store.deadPositions(region, selection.selection)
                try selection.checkFound(found, region, argument.store)
                let dropped = try await store.execute(.dropDead(region, selection.selection, below: .max)).settled.count
                return (dropped, try await store.statistics(of: region).dead)
            }
            try format.forObject.print([
                Field("region", region), Field("dropped", dropped), Field("dead", left, as: "dead letters left"),
            ])
        }

        private func printPlan() throws {
            var found: Set<UInt64> = []
            try argument.openReader().eachDeadLetter(region, selection.selection) {
                found.insert($0.position)
            }
            try selection.checkFound(found, region, argument.store)
            let ranges = Self.ranges(found)
            // The most ranges that the plan lists; all dead letters are counted.
            let named = ranges.prefix(1000)
            let never = "'\(region)' will not receive \(found.count == 1 ? "it" : "them") from this store"
            try format.forObject.printPlan(
                "discard \(counted(UInt64(found.count), "dead letter")): \(never)",
                [
                    Field(json: "verb", "dlq drop"), Field(json: "store", argument.store),
                    Field(json: "region", region), Field(json: "letters", found.count),
                    Field(json: "positions", named.map { JSON.object($0.members) }),
                    Field(text: "positions", ranges.isEmpty ? "none" : positionsText(ranges, most: named.count)),
                ],
                next: "holdfast dlq drop \(shellQuoted(argument.store)) --region \(region) \(selection.words) --yes"
            )
        }

        private static func ranges(_ positions: Set<UInt64>) -> [ClosedRange<UInt64>] {
            var ranges: [ClosedRange<UInt64>] = []
            for position in positions.sorted() {
                if let last = ranges.last, last.upperBound + 1 == position {
                    ranges[ranges.count - 1] = last.lowerBound...position
                } else {
                    ranges.append(position...position)
                }
            }
            return ranges
        }
    }
}
