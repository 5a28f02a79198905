import ArgumentParser
import HoldfastBytes
import HoldfastCore
import HoldfastTextFormats

extension Region {
    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove",
            abstract: "Remove a region and its queue.",
            discussion: """
                If the region has queued writes or dead letters, this only prints a plan. Add --yes to discard them; \
                'holdfast lost' lists their positions afterwards. To remove the acting primary, first replace it with \
                'region switchover'. To remove the local region, first choose another with 'region failover --local'.

                Example:
                  holdfast region remove ./store --region sa-east-1
                """
        )

        @OptionGroup var target: Target
        @Flag(help: "Discard the region's queued writes and dead letters.")
        var yes = false
        @OptionGroup var binding: PlanOption
        @OptionGroup var epoch: EpochOption

        func run() async throws {
            let region = target.region
            try await target.argument.withStore { store in
                let queue = try await store.statistics(of: region)
                guard try await store.state().machine.configuration.local != region else {
                    throw Failure(
                        .other,
                        code: "illegalTransition",
                        "'\(region)' is the local region. Nothing was changed. First name another one with "
                            + "'holdfast region failover --local'."
                    )
                }
                let fields = [
                    Field("region", region), Field("entries", queue.entries),
                    Field("dead", queue.dead, as: "dead letters"),
                    Field("warning", "'\(region)' lacks writes. Resynchronise it before you add it again.")
                        .only(if: queue.needsResync),
                ]
                let chain = try await store.read { (view) throws(HoldfastError) in try view.regionRow(region)?.chain }
                let digest = try await store.planDigest([
                    UInt64(queue.queue), queue.nextPosition, queue.entries, queue.dead, chain?.low ?? 0,
                ])
                guard yes || queue.entries == 0 && queue.dead == 0 else {
                    let plan =
                        [Field(json: "verb", "region remove"), Field(json: "store", target.argument.store)] + fields
                    return try target.format.forObject.printPlan(
                        "remove the region, and discard its writes",
                        plan,
                        next: digest.applied()
                    )
                }
                try binding.check(digest)
                let events = try await store.configure(["remove": [region], "force": yes, "epoch": epoch.ifEpoch])
                try target.format.forObject.print(
                    fields + [Field("events", events, events.map(\.name).joined(separator: ", "))]
                )
            }
        }
    }
}
