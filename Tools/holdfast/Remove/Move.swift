import ArgumentParser
import Holdfast
import TextFormats

struct Move: AsyncParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "move",
        abstract: "Move all entries of a queue to another region or store.",
        discussion: """
            The writes keep their order and their identities. Each write is removed from its queue only after the \
            target has stored it, and the target ignores duplicates. After a crash or an error, you can therefore run \
            the same command again, and every write ends up in the target exactly once. Dead letters are not moved. \
            Without --yes, only the plan is printed.

            A queue ignores a write that it has accepted before, even if that write is no longer queued. If the target \
            would ignore writes for this reason, nothing is moved, and the exit code is 1. Run the command again with \
            one of these flags:

              --skip-accepted   if the target's region already has these writes
              --as-new          to queue all writes under new identities

            The writes go to the end of the target's queue. If it has newer writes of the same keys, nothing is moved \
            either, unless you add one of these flags:
              --drop-replaced   if a write replaces the whole value of its key
              --force           if every write counts, or the receiver compares times

            If the target is full, the command moves what fits, and waits up to --wait for more room.

            Examples:
              holdfast move ./store --region eu-west-1 --to-region eu-west-2
              holdfast move ./old --region eu-west-1 --to-store ./new --yes
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region whose queue to empty.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(
        help: ArgumentHelp("The target region (default: the same region).", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    var toRegion: RegionID?
    @Option(
        help: ArgumentHelp("The target store's directory or URL (default: the same store).", valueName: "store"),
        completion: .directory
    )
    var toStore: String?
    @Flag(help: "Remove writes that the target has accepted before, without queueing them again.")
    var skipAccepted = false
    @Flag(
        help: "Give the writes new identities, so that neither the target nor its receiver treats them as duplicates."
    )
    var asNew = false
    @Flag(help: "Delete the writes whose key has a newer write in the target, and move the others.")
    var dropReplaced = false
    @Flag(help: "Move all writes, even if the target has newer writes of their keys.")
    var force = false
    @Option(help: ArgumentHelp("The last position to move (default: the whole queue).", valueName: "position"))
    var through: UInt64?
    @OptionGroup var cause: ReasonOption
    @Flag(help: "Apply the plan (default: print it).")
    var yes = false
    @OptionGroup var binding: PlanOption
    @OptionGroup var format: FormatOption

    func validate() throws {
        guard toRegion != nil || toStore != nil else { throw ValidationError("Give --to-region, --to-store or both.") }
        guard !skipAccepted || !asNew else { throw ValidationError("Give only one of --skip-accepted and --as-new.") }
        if dropReplaced, force { throw ValidationError("Give only one of --drop-replaced and --force.") }
        if let toStore { try checkPath(toStore, "--to-store") }
    }

    var afterInterruption: String? {
        yes ? "No write is lost, but some may be in both queues. Run the same command again to finish the move." : nil
    }

    func run() async throws {
        guard yes else { return try printPlan(try plan()) }
        let isOneStore = try QueueMove.isOneStore(argument.path.given, toStore)
        let fields = try await argument.withStore { source in
            guard let toStore, !isOneStore else { return try await move(from: source, to: source) }
            let target = try await StoreAccess(toStore)
            do {
                let fields = try await move(from: source, to: target)
                await target.close()
                return fields
            } catch {
                await target.close()
                throw error
            }
        }
        try format.forObject.print(fields)
    }

    /// Moves the entries, and returns the result.
    private func move(from source: StoreAccess, to target: StoreAccess) async throws -> [Field] {
        let plan = try plan()
        try binding.check(try plan.digest(dropsReplaced: dropReplaced))
        let move = QueueMove(plan, from: source, to: target, reason: cause.reason ?? "")
        try await move.run(dropsReplaced: dropReplaced)
        let left = try await source.statistics(of: region)
        let warning = force || plan.tally.entries == 0 ? nil : move.orderWarning
        return [
            Field("region", region), Field("toRegion", plan.target.region, as: "to region"),
            Field("moved", move.moved.count), Field("duplicates", move.duplicates, as: "already in the target"),
            Field("dropped", move.dropped.count, as: "dropped, since replaced").only(if: dropReplaced),
            Field("remaining", left.entries, as: "still queued").inTable(if: left.entries > 0), deadField(left.dead),
            Field("orderWarning", warning, as: "warning").only(if: warning != nil),
        ] + move.warningFields
    }

    /// Reads both queues, and throws if the move would lose writes or put old values behind newer ones.
    private func plan() throws -> MovePlan {
        var path = argument.path
        path.given = toStore ?? path.given
        let plan = try MovePlan(
            from: argument.path,
            region,
            through: through,
            to: path,
            toRegion ?? region,
            asNew: asNew
        )
        if let first = plan.accepted.first, !skipAccepted {
            let count = plan.accepted.tally.entries
            throw Failure(
                .other,
                code: "acceptedBefore",
                "Nothing was moved. The target has accepted the identities of \(count) of these writes before, the "
                    + "first at position \(first) of '\(region)', and would ignore them. If its region already has "
                    + "exactly these writes, add --skip-accepted. To queue all writes regardless, add --as-new.",
                [("region", region.json), ("entries", count.json)]
            )
        }
        if let first = plan.replaced.first, !dropReplaced, !force {
            let count = plan.replaced.tally.entries
            throw Failure(
                .other,
                code: "replaced",
                "Nothing was moved, because '\(plan.target.region)' would end up with old values: "
                    + "\(counted(count, "write")), the first at position \(first) of '\(region)', would follow newer "
                    + "writes of the same keys. If a write replaces the whole value of its key, add --drop-replaced. "
                    + "If every write counts, or the receiver compares times or clocks, add --force.",
                [("region", region.json), ("entries", count.json)]
            )
        }
        return plan
    }

    private func deadField(_ dead: UInt64) -> Field {
        Field("dead", dead, as: "dead letters that stay").inTable(if: dead > 0)
    }

    private func printPlan(_ plan: MovePlan) throws {
        let (store, warning) = (toStore.map { " in \($0)" } ?? "", try inFlightWarning(plan.source, argument.path))
        let order = force ? nil : plan.orderWarning()
        let command = Advice.typed(without: "--if-plan") + (through != nil ? "" : " --through \(plan.through)")
        try format.forObject.printPlan(
            "move \(counted(plan.tally.entries, "entry", "entries")) from '\(region)' to "
                + "'\(plan.target.region)'\(store)",
            [
                Field(json: "verb", "move"), Field(json: "store", argument.store), Field(json: "region", region),
                Field(json: "entries", plan.tally.entries),
                Field("rawBytes", plan.tally.bytes, as: "size", bytesText(plan.tally.bytes)),
                Field("skipped", plan.accepted.tally.entries, as: "accepted before").only(if: skipAccepted),
                Field("replaced", plan.replaced.tally.entries).only(if: dropReplaced || force),
                deadField(plan.source.row.counters.dead), Field("warning", warning).only(if: warning != nil),
                Field("orderWarning", order, as: "warning").only(if: order != nil),
            ],
            next: try plan.digest(dropsReplaced: dropReplaced).applied(by: command)
        )
    }
}
