import ArgumentParser
import Holdfast
import TextFormats

extension Region {
    struct Fail: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "fail",
            abstract: "Declare the acting primary failed, and promote the next region.",
            discussion: """
                'holdfast region plan' says which region that is. Outstanding writes and dead letters do not prevent the \
                promotion; the output has their numbers. Pass the new epoch to every system that must refuse requests \
                from the old primary.

                With leases, the command waits until those of the old primary have ended, and prints the number of its \
                closing meanwhile. To skip the wait, switch the region off then, and give that number to a second command.

                Examples:
                  holdfast region fail ./store --region us-east-1 --if-epoch 1
                  holdfast region fail ./store --region us-east-1 --to ap-northeast-1
                """
        )

        @OptionGroup var target: Target
        @Option(
            name: .customLong("to"),
            help: ArgumentHelp("Promote this region instead of the next one.", valueName: "region"),
            completion: .regions,
            transform: regionArgument
        )
        var successor: RegionID?
        @Flag(help: "With --to: promote the region even if it is silent or in no tier.")
        var force = false
        @Option(
            help: ArgumentHelp(
                "Finish this failover at once: the region was switched off after it began.",
                valueName: "closing"
            )
        )
        var primaryIsOff: UInt64?
        @OptionGroup var epoch: EpochOption
        @OptionGroup var cause: ReasonOption

        func validate() throws {
            guard primaryIsOff == nil || successor == nil else {
                throw ValidationError("--primary-is-off finishes a failover that has begun, so it takes no --to.")
            }
            guard force, successor == nil else { return }
            throw ValidationError("--force needs --to, the region that leads then.")
        }

        var afterInterruption: String? {
            Region.afterInterruptedChange
        }

        func run() async throws {
            do {
                let command = FailoverCommand.failover(
                    of: target.region,
                    to: successor,
                    force: force,
                    ifEpoch: epoch.ifEpoch
                )
                try await target.promote(command, ["primaryIsOff": primaryIsOff, "reason": cause.reason])
            } catch let error as HoldfastError where error.code == .noSecondaryAvailable {
                var failure = Failure(error)
                failure.next = "holdfast region plan \(shellQuoted(target.argument.store))"
                throw failure
            }
        }
    }
}
