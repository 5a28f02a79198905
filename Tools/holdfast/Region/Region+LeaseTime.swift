import ArgumentParser
import Holdfast
import ToolOptions

extension Region {
    struct LeaseTime: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "lease",
            abstract: "Show or set the length of the leases that keep two regions from writing at once.",
            discussion: """
                Turn leases on once every writer uses a LeadKeeper. Each change of the acting primary then waits for the \
                longest lease of the epoch, and a quarter more. Holdfast 0.1.0 cannot open a store with leases.

                Examples:
                  holdfast region lease ./store 1s
                  holdfast region lease ./store none
                """
        )

        @OptionGroup var argument: StoreArgument
        @Argument(help: ArgumentHelp("The new length, or none.", valueName: "duration"))
        var length: Limit<DurationArgument>?
        @OptionGroup var format: FormatOption

        func run() async throws {
            if let length {
                let milliseconds = length.most.map { Int64(clamping: $0.milliseconds) }
                _ = try await argument.withStore { store in try await store.execute(.setLease(milliseconds)) }
            }
            let machine = try argument.openReader().state().machine
            let (lease, wait) = (machine.configuration.leaseMilliseconds, machine.leases.waitMilliseconds)
            try format.forObject.print([
                Field("leaseMs", lease, as: "lease", lease.map(durationText) ?? "none"),
                Field("waitMs", wait, as: "a change of the lead waits", durationText(wait)),
                Field("closing", machine.leases.closing?.number, machine.closingText ?? "none"),
            ])
        }
    }
}

extension FailoverMachine.Snapshot {
    /// A line about the change of the acting primary that is under way; nil if there is none.
    var closingText: String? {
        leases.closing.map { closing in
            let change = (closing.isHandover ? "handover" : "failover") + (closing.successor.map { " to \($0)" } ?? "")
            return "Closing \(closing.number): a \(change) is under way, and no region gets a lease."
        }
    }
}
