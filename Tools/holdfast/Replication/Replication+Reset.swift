import ArgumentParser
import Holdfast

extension Replication {
    struct Reset: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "reset",
            abstract: "Drop the queued entries, and continue the log from the most advanced database.",
            discussion: """
                Use this if every region needs a resync, or if no database can apply the next entry. A new or restored \
                store resets its log by itself. Nobody can write until all regions have responded. The most advanced \
                region then becomes the primary, and those behind it need a resync. Confirmed writes that no database \
                has are lost: save them first with 'holdfast dump'. Without --yes, only the plan is printed.

                Example:
                  holdfast replication reset ./store --yes
                """
        )

        @OptionGroup var argument: StoreArgument
        @Flag(help: "Apply the plan (default: print it).")
        var yes = false
        @OptionGroup var format: FormatOption

        func run() async throws {
            let state = try argument.openReader().state()
            let wal = try state.requireWAL(argument.store)
            let (entries, path) = (state.queues.reduce(0) { $0 &+ $1.entries }, shellQuoted(argument.path.given))
            guard yes else {
                return try format.forObject.printPlan(
                    "drop \(counted(entries, "queued entry", "queued entries")), and continue from the most advanced database",
                    [
                        Field(json: "verb", "replication reset"), Field("head", wal.head?.index),
                        Field(json: "entries", entries),
                    ],
                    next: "holdfast replication reset \(path) --yes"
                )
            }
            // The service draws its own nonce.
            _ = try await argument.withStore { try await $0.execute(.wal(.reset(ifLog: nil, nonce: 0))) }
            try format.forObject.print([
                Field("awaited", state.queues.map(\.region), as: "the reset waits for"),
                Field("next", "holdfast replication status \(path)"),
            ])
        }
    }
}
