import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions

extension Replication {
    struct Verify: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "verify",
            abstract: "Compare all rows of the regions' databases now.",
            discussion: """
                The store's service compares the databases all the time, at a low rate. This makes it run a whole pass \
                without pauses, which slows down writes, and waits for the result. The pass continues if you interrupt \
                the command. The exit code is 0 if the databases are equal, 1 if they differ, and 75 if no difference \
                was found but a region or a table could not be compared.

                Example:
                  holdfast replication verify ./store
                """
        )

        @OptionGroup var argument: StoreArgument
        @Option(help: ArgumentHelp("How long the pass may make no progress (default 30s).", valueName: "duration"))
        var within: DurationArgument?
        @OptionGroup var format: FormatOption

        func run() async throws {
            _ = try argument.openReader().state().requireWAL(argument.store)
            guard try StoreLocation(argument.store).owner() != nil else {
                throw incomplete("Nothing was compared, because no process has the store open. Start its service.")
            }
            _ = try await argument.withStore { try await $0.execute(.wal(.verify)) }
            let state = try waitForPass()
            let (report, regions) = (state.comparison, state.queues.map(\.region))
            let printer = ListPrinter(format.forList)
            for region in regions {
                let rows = report.gap(of: region) == nil ? report.lastPass?.rows : nil
                try printer.row([Field("region", region)] + report.fields(of: region) + [Field("compared", rows)])
            }
            let differences = regions.compactMap { region in
                state.rowProblem(of: region, in: argument.store).map { "\(region): \($0.finding)" }
            }
            try printer.end(empty: "The deployment has no region.", notes: differences + state.comparisonNotes)
            guard differences.isEmpty else {
                throw Failure(.other, code: "rowsDiffer", "The databases differ. Replication continues.", next: status)
            }
            guard regions.allSatisfy({ report.gap(of: $0) == nil }) else {
                throw incomplete("No difference was found, but not all regions were compared.")
            }
            guard report.skipped.isEmpty else {
                throw incomplete("No difference was found, but not all tables were compared. Repair or exclude those.")
            }
        }

        private func waitForPass() throws -> StoreState {
            var state = try argument.openReader().state()
            let (request, expected) = (state.comparison.requested, state.comparison.lastPass?.rows)
            var (progress, advancedAt) = (
                Progress("rows", total: expected.map(Int64.init(clamping:))), System.elapsedMilliseconds
            )
            defer { progress.end() }
            while state.comparison.verified < request {
                guard System.elapsedMilliseconds - advancedAt < Int64(clamping: within?.milliseconds ?? 30_000) else {
                    let message = "The comparison makes no progress. It stays requested, and continues when it can."
                    throw incomplete(([message] + state.comparisonNotes).joined(separator: " "))
                }
                System.sleep(milliseconds: 100)
                let before = state.comparison.cursor
                state = try argument.openReader().state()
                _ = try state.requireWAL(argument.store)
                guard state.comparison.cursor != before else { continue }
                advancedAt = System.elapsedMilliseconds
                progress.updateStep(state.comparison.rows, done: Int64(clamping: state.comparison.rows))
            }
            return state
        }

        private var status: String { "holdfast replication status \(shellQuoted(argument.store))" }

        private func incomplete(_ message: String) -> Failure {
            Failure(.inUse, code: "notCompared", message, next: status)
        }
    }
}
