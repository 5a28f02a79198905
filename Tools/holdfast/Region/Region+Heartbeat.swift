import ArgumentParser
import HoldfastCore

extension Region {
    struct Heartbeat: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "heartbeat",
            abstract: "Record a heartbeat from a region.",
            discussion: """
                Example:
                  holdfast region heartbeat ./store --region us-east-1
                """
        )

        @OptionGroup var target: Target

        func run() async throws {
            try await target.change(.heartbeat(target.region))
        }
    }
}
