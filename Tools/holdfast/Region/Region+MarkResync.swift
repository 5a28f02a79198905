import ArgumentParser
import HoldfastCore

extension Region {
    struct MarkResync: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "mark-resync",
            abstract: "Set the needsResync flag of a region that has lost data.",
            discussion: """
                The region still receives its queue, but no failover chooses it, and it cannot be readmitted.

                \(ResyncAdvice.steps())

                Example:
                  holdfast region mark-resync ./store --region eu-west-1
                """
        )

        @OptionGroup var target: Target

        func run() async throws {
            try await target.change { store, _ in try await store.execute(.markResync(target.region)).events }
        }
    }
}
