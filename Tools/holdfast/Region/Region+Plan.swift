import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension Region {
    struct Plan: ParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "plan",
            abstract: "Show which region a failover would promote, and how far each region is behind.",
            discussion: """
                The regions are listed in order of preference, and the last line is the command that performs the \
                failover. 'region plan' changes nothing, and also works while another process has the store open.

                Example:
                  holdfast region plan ./store
                """
        )

        @OptionGroup var path: StorePath
        @OptionGroup var format: FormatOption

        func run() throws {
            let plan = try path.openReader().withSnapshot { (view) throws(HoldfastError) in try view.failoverPlan() }
            let next = plan.suggestedCommand(path.store)
            guard !format.forObject.isJSON else { return try format.forObject.print(plan.json(next: next)) }
            let printer = ListPrinter(format.forObject)
            var choice = 0
            for region in plan.regions {
                if region.obstacle == nil { choice += 1 }
                try printer.row(region.fields(choice: region.obstacle == nil ? "\(choice)" : "-"))
            }
            let reasons = plan.regions.compactMap(\.obstacle?.message)
            try printer.end(empty: "", notes: reasons + [next ?? "No region can be promoted."])
        }
    }
}

extension FailoverPlan {
    /// The command line to suggest next: the failover, or else a heartbeat that would make a silent region eligible.
    ///
    /// Returns nil if no region can be promoted even after a heartbeat.
    func suggestedCommand(_ store: String) -> String? {
        let store = shellQuoted(store)
        if successor != nil { return "holdfast region fail \(store) --region \(actingPrimary) --if-epoch \(epoch)" }
        return silentCandidate.map { "holdfast region heartbeat \(store) --region \($0)" }
    }
}

extension FailoverPlan.Region {
    fileprivate func fields(choice: String) -> [Field] {
        [
            Field(text: "choice", choice, isNumber: true), Field("region", status.region),
            Field("state", status.state.rawValue),
            Field("silence", silenceMilliseconds, durationText(silenceMilliseconds)), Field("missing", pending.entries),
            Field("bytes", pending.bytes, bytesText(pending.bytes)).optional(rank: 0),
            Field(text: "oldest", pending.entries > 0 ? durationText(pending.oldestMilliseconds) : "-", isNumber: true),
            Field("dead", pending.dead), Field("lost", lost),
            Field(flags: (isBehind ? ["behind"] : []) + (pending.needsResync ? ["needsResync"] : [])),
        ]
    }
}
