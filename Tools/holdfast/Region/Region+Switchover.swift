import ArgumentParser
import Holdfast
import TextFormats
import ToolOptions

extension Region {
    struct Switchover: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "switchover",
            abstract: "Move the lead to a live region, without losing a write.",
            discussion: """
                While a service sends the region's queue, this works under load. It waits until the region is less than a \
                second behind, stops the writers, waits for the last writes, and moves the lead. Otherwise the queue must \
                be empty.

                With leases, the old primary must confirm that its writes are in the queues, and dead letters prevent the \
                move. Without leases, the output has their number, and the commands to retry or drop them.

                Example:
                  holdfast region switchover ./store --region eu-west-1
                """
        )

        @OptionGroup var target: Target
        @Option(
            help: ArgumentHelp(
                "How long writers may wait after the leases have ended (default 5s).",
                valueName: "duration"
            )
        )
        var within: DurationArgument?
        @OptionGroup var epoch: EpochOption
        @OptionGroup var cause: ReasonOption

        var afterInterruption: String? {
            Region.afterInterruptedChange
        }

        func run() async throws {
            try await target.promote(
                .switchover(target.region, ifEpoch: epoch.ifEpoch),
                ["withinMs": within.map { UInt32(clamping: $0.milliseconds) }, "reason": cause.reason]
            )
        }
    }
}
