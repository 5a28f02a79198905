import ArgumentParser
import HoldfastCore

extension Replication {
    struct Stop: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "stop",
            abstract: "End write-ahead replication, so that the store accepts plain appends again.",
            discussion: """
                Use this if a ReplicatedDatabase has connected to the wrong deployment. Stop that program first, \
                because it would start the log again. The command is refused until every region has applied the whole \
                log. Without --yes, it only prints the plan.

                Example:
                  holdfast replication stop ./store --yes
                """
        )

        @OptionGroup var argument: StoreArgument
        @Flag(help: "Apply the plan (default: print it).")
        var yes = false
        @OptionGroup var binding: PlanOption
        @OptionGroup var format: FormatOption

        func run() async throws {
            let wal = try argument.openReader().state().requireWAL(argument.store)
            let digest = PlanDigest(wal.store, [wal.id, wal.head?.index ?? 0])
            guard yes else {
                return try format.forObject.printPlan(
                    "end write-ahead replication, and accept plain appends",
                    [Field(json: "verb", "replication stop"), Field("head", wal.head?.index)],
                    next: digest.applied()
                )
            }
            try binding.check(digest)
            _ = try await argument.withStore { try await $0.execute(.wal(.stop)) }
            try format.forObject.print([Field("store", argument.store), Field("replication", "stopped")])
        }
    }
}
