import ArgumentParser
import HoldfastCore

extension Replication {
    struct Reset: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "reset",
            abstract: "Drop the queued entries, and continue the log from the most advanced database.",
            discussion: """
                Use this if every region needs a resync, or if no database can apply the next entry. You do not need \
                it for a new or restored store, which resets its log automatically.

                Writes are blocked until all regions have responded. The most advanced region then becomes the \
                primary, and the regions that are behind it need a resync. Acknowledged writes that no database has \
                applied are lost, so save them first with 'holdfast dump'. Without --yes, the command only prints the \
                plan.

                Example:
                  holdfast replication reset ./store --yes
                """
        )

        @OptionGroup var argument: StoreArgument
        @Flag(help: "Apply the plan (default: print it).")
        var yes = false
        @OptionGroup var binding: PlanOption
        @OptionGroup var format: FormatOption

        func run() async throws {
            let state = try argument.openReader().state()
            let wal = try state.requireWAL(argument.store)
            let (entries, path) = (state.queues.reduce(0) { $0 &+ $1.entries }, shellQuoted(argument.path.given))
            let digest = PlanDigest(wal.store, [wal.id, wal.head?.index ?? 0, entries])
            guard yes else {
                return try format.forObject.printPlan(
                    "drop \(counted(entries, "queued entry", "queued entries")), and continue from the most "
                        + "advanced database",
                    [
                        Field(json: "verb", "replication reset"), Field("head", wal.head?.index),
                        Field(json: "entries", entries),
                    ],
                    next: digest.applied(by: "holdfast replication reset \(path)")
                )
            }
            try binding.check(digest)
            // The nonce is a placeholder: the service generates its own.
            _ = try await argument.withStore { try await $0.execute(.wal(.reset(ifLog: nil, nonce: 0))) }
            try format.forObject.print([
                Field("awaited", state.queues.map(\.region), as: "the reset waits for"),
                Field("next", "holdfast replication status \(path)"),
            ])
        }
    }
}
