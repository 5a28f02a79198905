import ArgumentParser
import HoldfastCore

extension Region {
    struct Readmit: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "readmit",
            abstract: "Make a recovered region a healthy secondary again.",
            discussion: """
                Example:
                  holdfast region readmit ./store --region us-east-1 --maximum-pending 10
                """
        )

        @OptionGroup var target: Target
        @Option(help: "The maximum number of writes that may still be queued for the region.")
        var maximumPending: UInt64 = 0
        @Flag(help: "Ignore the region's state and backlog. The acting primary can never be readmitted.")
        var force = false
        @OptionGroup var epoch: EpochOption

        func run() async throws {
            try await target.change(
                .readmit(target.region, maximumPending: maximumPending, force: force, ifEpoch: epoch.ifEpoch)
            )
        }
    }
}
