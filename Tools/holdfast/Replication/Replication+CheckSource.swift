import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastToolOptions

extension Replication {
    struct CheckSource: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "check-source",
            abstract: "Check that a region's database is a safe source for a resync.",
            discussion: """
                This reads the current head of the write-ahead log, and waits until the region has applied it. A copy \
                of the database that you take afterwards is recent enough to catch up from the destination region's \
                queue. That queue must already be collecting writes, so stop the destination region, or add it to the \
                deployment, before you run this check. The exit code is 0 if the database is safe to copy, and 1 if it \
                is not.

                Example:
                  holdfast replication check-source ./store --region us-east-1 && pg_dump ...
                """
        )

        @OptionGroup var argument: StorePath
        @OptionGroup private var named: RequiredRegion
        @Option(help: ArgumentHelp("How long the region may take to catch up (default 10s).", valueName: "duration"))
        var within: DurationArgument?
        @Flag(
            help: "Accept a database whose rows differ from the majority's, because you know that it is the right one."
        )
        var allowDifferent = false
        @OptionGroup var format: FormatOption

        private var region: RegionID { named.name }

        func run() throws {
            let (store, start) = (argument.store, System.elapsedMilliseconds)
            var noted: (log: UInt64, index: UInt64)?
            while true {
                let state = try argument.openReader().state()
                let wal = try state.requireWAL(store)
                guard let (status, queue) = state.regions.first(where: { $0.status.region == region }) else {
                    throw HoldfastError.unknownRegion(region).at(store)
                }
                guard let head = wal.head, noted?.log ?? wal.id == wal.id else {
                    throw unfitSourceError("The log is being reset.")
                }
                if let problem = state.walProblem(of: queue, in: store) { throw unfitSourceError(problem.finding) }
                let difference = state.rowProblem(of: region, in: store)?.finding
                if let difference, state.comparison.outvoted.contains(region), !allowDifferent {
                    throw unfitSourceError("\(difference) If this database is the right one, add --allow-different.")
                }
                guard status.state == .healthy || status.state == .recovering else {
                    throw unfitSourceError("It is \(status.state.rawValue), so the store cannot verify its database.")
                }
                let (wanted, applied) = (noted?.index ?? head.index, queue.acknowledgedIndex(head: head))
                noted = (wal.id, wanted)
                guard applied < wanted else {
                    return try format.forObject.print([
                        Field("region", region), Field("fit", true, as: "fit to be copied", "yes"),
                        Field("index", applied, as: "has applied index"),
                        Field("warning", difference).only(if: difference != nil),
                    ])
                }
                guard System.elapsedMilliseconds - start < Int64(clamping: within?.milliseconds ?? 10_000) else {
                    throw unfitSourceError("It has applied index \(applied), and has not reached \(wanted) in time.")
                }
                System.sleep(milliseconds: 50)
            }
        }

        private func unfitSourceError(_ reason: String) -> Failure {
            Failure(
                .other,
                code: "unfitSource",
                "Do not copy the database of region '\(region)'. \(reason)",
                next: "holdfast replication status \(shellQuoted(argument.store))"
            )
        }
    }
}
