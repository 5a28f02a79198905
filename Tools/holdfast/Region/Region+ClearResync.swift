import ArgumentParser
import Holdfast

extension Region {
    struct ClearResync: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "clear-resync",
            abstract: "Clear a region's needsResync flag after you have restored its missing writes.",
            discussion: """
                Example:
                  holdfast region clear-resync ./store --region eu-west-1
                """
        )

        @OptionGroup var target: Target

        func run() async throws {
            try await target.change(.clearResync(target.region))
        }
    }
}
