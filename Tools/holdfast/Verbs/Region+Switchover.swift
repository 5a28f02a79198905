import ArgumentParser
import Holdfast

extension Region {
    struct Switchover: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "switchover",
            abstract: "Make a live region with an empty queue the acting primary.",
            discussion: """
                Dead letters do not prevent the switchover, but the region has not received them. The output has their \
                number, and the commands to retry or drop them.

                Example:
                  holdfast region switchover ./store eu-west-1
                """
        )

        @OptionGroup var target: Target
        @OptionGroup var epoch: EpochOption

        func run() async throws {
            try await target.promote(.switchover(target.region, ifEpoch: epoch.ifEpoch))
        }
    }
}
