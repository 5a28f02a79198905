import ArgumentParser
import HoldfastCore
import HoldfastTextFormats
import HoldfastToolOptions

extension Region {
    struct Switchover: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "switchover",
            abstract: "Make a live region the primary without losing writes.",
            discussion: """
                If a service is delivering the target region's queue, the switchover works under load: it waits until \
                the replication lag is below one second, stops the writers, waits for the remaining writes to be \
                delivered, and then promotes the region. If no service is delivering it, the queue must already be \
                empty.

                If the old primary takes leases, it must confirm that all its writes have been queued. A region that \
                is marked needsResync or has dead letters is refused.

                Example:
                  holdfast region switchover ./store --region eu-west-1
                """
        )

        @OptionGroup var target: Target
        @Option(
            help: ArgumentHelp(
                "How long writers may stay blocked after the leases have expired (default 5s).",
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
