import ArgumentParser
import Holdfast
import TextFormats

extension Region {
    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add",
            abstract: "Add a region with an empty queue.",
            discussion: """
                The region is a healthy secondary at once, and gets only the writes that are queued for it from now on. \
                Copy the earlier data to it by other means. If the deployment has tiers, the region is in none of them: \
                'region failover --tiers' lets it become the primary. Its queue has no limits until 'region limits' sets \
                them. Adding a region again changes nothing.

                Example:
                  holdfast region add ./store --region sa-east-1
                """
        )

        @OptionGroup var target: Target
        @OptionGroup var epoch: EpochOption

        func run() async throws {
            try await target.change { store, _ in
                try await store.configure(["add": [target.region], "epoch": epoch.ifEpoch])
            }
        }
    }
}

extension StoreAccess {
    /// Changes the named settings of the deployment.
    func configure(_ changes: JSONFields) async throws(HoldfastError) -> [FailoverEvent] {
        try FailoverOutcome(try await answer(ControlMessage("configure", changes))).events
    }
}
