import ArgumentParser
import HoldfastCore

extension Replication {
    struct Status: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "status",
            abstract: "Show how far each region's database has applied the log, and which have diverged.",
            discussion: """
                A database is 'ok' if it is consistent with the log, and 'needsResync' if it has diverged or cannot \
                catch up. During a reset of the log, it is 'awaited' until it has responded, 'claimed' afterwards, or \
                'skipped' if the reset proceeds without it. Its rows are 'equal' or 'different' according to the \
                continuous comparison of the databases, or 'notCompared'.

                Example:
                  holdfast replication status ./store
                """
        )

        @OptionGroup var argument: StorePath
        @OptionGroup var format: FormatOption

        func run() throws {
            let state = try argument.openReader().state()
            let wal = try state.requireWAL(argument.store)
            let printer = ListPrinter(format.forList)
            let age = state.lastPassAgeMilliseconds
            var notes = age.map { ["The last complete comparison of the rows ended \(durationText($0)) ago."] } ?? []
            let blockage = BlockedPrimary(state, in: argument.store)
            for (status, queue) in state.regions {
                let stored =
                    state.walProblem(of: queue, in: argument.store)
                    ?? state.rowProblem(of: queue.region, in: argument.store)
                let problems = [stored, blockage?.problem(of: queue.region)].compactMap(\.self)
                notes += problems.map { "\(queue.region): \($0.finding) \($0.action)" }
                let problem = problems.first
                let blockedMilliseconds = blockage?.region == queue.region ? blockage?.milliseconds : nil
                let acknowledged = wal.head.map(queue.acknowledgedIndex)
                let index = wal.cursors[queue.region]?.position.index ?? (queue.needsResync ? nil : acknowledged)
                try printer.row(
                    [
                        Field("region", queue.region), Field("role", status.role.rawValue),
                        Field("database", Self.word(for: queue, wal, state)), Field("index", index),
                        Field("head", wal.head?.index), Field(json: "log", wal.id),
                        Field(json: "deployment", wal.deployment), Field(json: "finding", problem?.finding).unlessNull,
                        Field(json: "action", problem?.action).unlessNull,
                        Field(json: "blockedMs", blockedMilliseconds).unlessNull,
                    ] + state.comparison.fields(of: queue.region) + [Field(json: "lastPassAgeMs", age).unlessNull]
                )
            }
            try printer.end(empty: "The deployment has no region.", notes: notes + state.comparisonNotes)
        }

        private static func word(for queue: QueueStatistics, _ wal: WALState, _ state: StoreState) -> String {
            guard wal.head == nil else { return queue.needsResync ? "needsResync" : "ok" }
            if state.awaitedRegions.contains(queue.region) { return "awaited" }
            return wal.skipped.contains(queue.region) ? "skipped" : "claimed"
        }
    }
}
