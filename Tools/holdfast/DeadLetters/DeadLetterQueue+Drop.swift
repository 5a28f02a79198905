import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension DeadLetterQueue {
    struct Drop: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "drop",
            abstract: "Discard dead letters, so that this store never delivers them.",
            discussion: """
                Discarded dead letters count as dropped, and 'holdfast lost' lists their positions with the reason \
                'discarded'. To keep a copy, run 'dlq export' first. Without --yes, only the plan is printed.

                Example:
                  holdfast dlq drop ./store --region eu-west-1 --position 17 --yes
                """
        )

        @OptionGroup var changed: Changed
        @Flag(help: "Apply the plan (default: print it).")
        var yes = false
        @OptionGroup var binding: PlanOption
        @OptionGroup var format: FormatOption

        private var argument: StoreArgument { changed.argument }
        private var region: RegionID { changed.region }

        var afterInterruption: String? {
            yes ? "Some dead letters may have been dropped. 'holdfast dlq list' shows those that are left." : nil
        }

        func run() async throws {
            let (selection, found) = try changed.find()
            let (reader, positions) = (try argument.openReader(), found.sorted())
            let queue = try QueueScan(reader, argument.store).queue(of: region).row.number
            let last = try reader.fingerprint(at: positions.last ?? 0, of: region)
            let digest = PlanDigest(try reader.superblock().store, [UInt64(queue), last] + positions)
            guard yes else { return try printPlan(selection, found, digest) }
            try binding.check(digest)
            let (dropped, left) = try await argument.withStore { store in
                var dropped: UInt64 = 0
                // Even a deletion copies pages, so a full disk can need smaller transactions.
                try await positions.forEachFittingPart { (positions) async throws(HoldfastError) in
                    for part in DeadLetterSelection.positions(Set(positions)).parts {
                        dropped += try await store.execute(.dropDead(region, part, below: .max)).processed.count
                    }
                }
                return (dropped, try await store.statistics(of: region).dead)
            }
            try format.forObject.print([
                Field("region", region), Field("dropped", dropped), Field("dead", left, as: "dead letters left"),
            ])
        }

        private func printPlan(_ selection: EntrySelection, _ found: Set<UInt64>, _ digest: PlanDigest) throws {
            let ranges: [ClosedRange<UInt64>] = found.sorted().reduce(into: []) { $0.extend(by: $1) }
            // End the suggested command at the last match, so that it spares writes that are rejected later.
            var selection = selection
            if selection.positions.isEmpty, let last = found.max() { selection.to = last }
            // The plan lists at most this many ranges, but counts all dead letters.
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
                next: digest.applied(
                    by: "holdfast dlq drop \(shellQuoted(argument.path.given)) --region \(region) \(selection.words)"
                )
            )
        }
    }
}
