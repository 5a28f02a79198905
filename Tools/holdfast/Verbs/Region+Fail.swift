import ArgumentParser
import Holdfast

extension Region {
    struct Fail: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "fail",
            abstract: "Declare the acting primary failed, and promote the next region.",
            discussion: """
                'holdfast region plan' says which region that is. Outstanding writes and dead letters do not prevent the \
                promotion; the output has their numbers. Pass the new epoch to every system that must refuse requests \
                from the old primary.

                Examples:
                  holdfast region fail ./store us-east-1 --if-epoch 1
                  holdfast region fail ./store us-east-1 --to ap-northeast-1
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
        @OptionGroup var epoch: EpochOption

        func validate() throws {
            guard force, successor == nil else { return }
            throw ValidationError("--force needs --to, the region that leads then.")
        }

        func run() async throws {
            do {
                let (region, ifEpoch) = (target.region, epoch.ifEpoch)
                try await target.promote(
                    successor.map { .replacePrimary(region, with: $0, force: force, ifEpoch: ifEpoch) }
                        ?? .demoteAndPromote(region, ifEpoch: ifEpoch)
                )
            } catch let error as HoldfastError where error.code == .noSecondaryAvailable {
                var failure = Failure(error)
                failure.next = "holdfast region plan \(shellQuoted(target.argument.store))"
                throw failure
            }
        }
    }
}
