import ArgumentParser
import HoldfastCore
import HoldfastToolOptions

extension Region {
    struct LeaseTime: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "lease",
            abstract: "Show or set the duration of the leases that prevent two primaries from writing at once.",
            discussion: """
                A LeadKeeper gets leases of one second, unless you set another duration. Once a lease has been \
                granted, each change of the acting primary waits for the longest lease of the epoch, plus a safety \
                margin of 25 %. Set a duration only after every writer uses a keeper: a switchover then always waits \
                for its confirmation.

                Examples:
                  holdfast region lease ./store 1s
                  holdfast region lease ./store none
                """
        )

        @OptionGroup var argument: StoreArgument
        @Argument(help: ArgumentHelp("The new lease duration, or 'none' for the default.", valueName: "duration"))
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
                Field("waitMs", wait, as: "a change of primary waits", durationText(wait)),
                Field("closing", machine.leases.closing?.number, machine.closingText ?? "none"),
            ])
        }
    }
}

extension FailoverMachine.Snapshot {
    /// A line that describes the pending failover or switchover; nil if there is none.
    var closingText: String? {
        leases.closing.map { closing in
            let change =
                (closing.isHandover ? "switchover" : "failover") + (closing.successor.map { " to \($0)" } ?? "")
            return "A \(change) is pending (closing \(closing.number)). No lease is granted until it ends."
        }
    }
}
