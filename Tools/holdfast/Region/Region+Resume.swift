import ArgumentParser
import HoldfastCore

extension Region {
    struct Resume: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "resume",
            abstract: "Resume the paused replay to a region.",
            discussion: """
                Example:
                  holdfast region resume ./store --region eu-west-1
                """
        )

        @OptionGroup var target: Target

        func run() async throws {
            try await target.change(.resume(target.region, until: nil))
        }
    }
}
