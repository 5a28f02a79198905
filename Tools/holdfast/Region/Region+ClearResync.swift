import ArgumentParser
import HoldfastCore

extension Region {
    struct ClearResync: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "clear-resync",
            abstract: "Clear a region's needsResync flag after you have restored its missing writes.",
            discussion: """
                \(ResyncAdvice.steps())

                Without the pause, the copy would overwrite the writes that are delivered meanwhile. The command is \
                refused while entries are queued that can be older than the missing writes, because they would \
                overwrite the copy.

                After a restore, all regions can have the flag, and none gets a lease. The first region whose flag \
                you clear then becomes the primary, so begin with the one that has the newest data.

                The command also removes the record of committed writes that a RaftPlug could not queue for the \
                region, even if the deployment has no region with that name.

                Example:
                  holdfast region clear-resync ./store --region eu-west-1
                """
        )

        @OptionGroup var target: Target
        @Flag(help: "Clear the flag although such entries are queued, for example because the copy follows them.")
        var force = false

        func run() async throws {
            try await target.change { store, more in
                let wasAwaited = (try? await store.state().machine.leases.awaitsPrimary) ?? false
                let events = try await store.execute(.clearResync(target.region, force: force)).events
                guard wasAwaited, let machine = try? await store.state().machine, machine.actingPrimary == target.region
                else { return events }
                let text =
                    "\(target.region) is now the acting primary, in epoch \(machine.epoch), because it is the first "
                    + "region whose flag was cleared after the restore"
                more = [Field("namedPrimary", true, as: "named the primary", text)]
                return events
            }
        }
    }
}
