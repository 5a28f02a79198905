import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension Region {
    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add",
            abstract: "Add a region with an empty queue.",
            discussion: """
                The region receives only the writes that are queued for it from now on. If the deployment has accepted \
                writes before, the region therefore starts with the flag needsResync. If the deployment has failover \
                tiers, the new region is in none of them: add it with 'region failover --tiers' to make it a candidate \
                for primary. Its queue is unlimited until you set limits with 'region limits'. Adding a region that \
                already exists changes nothing.

                \(ResyncAdvice.steps())

                Example:
                  holdfast region add ./store --region sa-east-1
                """
        )

        @OptionGroup var target: Target
        @OptionGroup var epoch: EpochOption

        func run() async throws {
            try await target.change { store, more in
                let events = try await store.configure(["add": [target.region], "epoch": epoch.ifEpoch])
                if (try? await store.state().queues.first { $0.region == target.region })?.needsResync == true {
                    let text = "it lacks the earlier writes; follow \(ResyncAdvice.reference)"
                    more = [Field("needsResync", true, as: "needs a resync", text)]
                }
                return events
            }
        }
    }
}

extension StoreAccess {
    /// Changes the given settings of the deployment, and keeps the others.
    func configure(_ changes: JSONFields) async throws(HoldfastError) -> [FailoverEvent] {
        try FailoverOutcome(try await respond(to: ControlMessage("configure", changes))).events
    }
}
