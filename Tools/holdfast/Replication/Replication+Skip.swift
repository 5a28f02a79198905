import ArgumentParser
import HoldfastCore

extension Replication {
    struct Skip: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "skip",
            abstract: "Let a reset of the log finish without a region whose database is gone.",
            discussion: """
                The log continues from the most advanced of the remaining databases. Acknowledged writes that only the \
                skipped region has applied are lost, and that region needs a resync if it returns. Without --yes, the \
                command only prints the plan.

                Example:
                  holdfast replication skip ./store --region eu-west-1 --yes
                """
        )

        @OptionGroup var target: Region.Target
        @Flag(help: "Apply the plan (default: print it).")
        var yes = false
        @OptionGroup var binding: PlanOption

        func run() async throws {
            if yes, binding.ifPlan == nil { return try await target.change(.wal(.skip(target.region))) }
            let (store, region) = (target.argument.store, target.region)
            let state = try target.argument.openReader().state()
            let wal = try state.requireWAL(store)
            try state.check(region, store)
            let digest = PlanDigest(wal.store, [wal.id, state.awaitedRegions.contains(region) ? 1 : 0])
            guard !yes else {
                try binding.check(digest)
                return try await target.change(.wal(.skip(region)))
            }
            try target.format.forObject.printPlan(
                "finish the reset without \(region), and give up the writes that only its database has",
                [
                    Field(json: "verb", "replication skip"), Field("region", region),
                    Field("awaited", state.awaitedRegions, as: "the reset waits for"),
                    Field(
                        "index",
                        wal.cursors.filter { $0.key != region }.map(\.value.position.index).max(),
                        as: "highest other index"
                    ),
                ],
                next: digest.applied(
                    by: "holdfast replication skip \(shellQuoted(target.argument.path.given)) --region \(region)"
                )
            )
        }
    }
}
