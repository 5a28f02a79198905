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
    @OptionGroup var cause: ReasonOption
    @Flag(help: "Apply the plan (default: print it).")
    var yes = false
    @OptionGroup var format: FormatOption

    func validate() throws {
        guard toRegion != nil || toStore != nil else { throw ValidationError("Give --to-region, --to-store or both.") }
        guard !skipAccepted || !asNew else { throw ValidationError("Give only one of --skip-accepted and --as-new.") }
        if let toStore { try checkPath(toStore, "--to-store") }
    }

    var afterInterruption: String? {
        yes ? "No write is lost, but some may be in both queues. Run the same command again to finish the move." : nil
    }

    func run() async throws {
        // Check for another process before this one opens the store itself.
        let warning = try inFlightWarning(
            try QueueScan(try argument.openReader(), argument.store).queue(of: region),
            argument.path
        )
        guard yes else { return try printPlan(try plan(), warning) }
        let isOneStore = try QueueMove.isOneStore(argument.path.given, toStore)
        let (move, result) = try await argument.withStore { source in
            guard let toStore, !isOneStore else {
                let move = try plan()
                return (move, try await move.run(from: source, to: source))
            }
            let target = try await StoreAccess(toStore)
            do {
                let move = try plan()
                let result = try await move.run(from: source, to: target)
                await target.close()
                return (move, result)
            } catch {
                await target.close()
                throw error
            }
        }
        try format.forObject.print(
            [
                Field("region", region), Field("toRegion", move.target.region, as: "to region"),
                Field("moved", result.moved), Field("duplicates", result.duplicates, as: "already in the target"),
            ] + notes(move, warning)
        )
    }

    /// Reads both queues, and throws if the move would lose writes.
    private func plan() throws -> QueueMove {
        var path = argument.path
        path.given = toStore ?? path.given
        let move = try QueueMove(
            from: argument.path,
            region,
            to: path,
            toRegion ?? region,
            asNew: asNew,
            reason: cause.reason ?? ""
        )
        guard move.accepted.entries == 0 || skipAccepted else {
            throw Failure(
                .other,
                code: "acceptedBefore",
                "Nothing was moved. The target has accepted "
                    + "\(counted(move.accepted.entries, "of these writes", "of these writes")) before, the first at "
                    + "position \(move.accepted.first) of '\(region)', and would ignore them. If its region already "
                    + "has them, add --skip-accepted. To queue all writes regardless, add --as-new.",
                [("region", region.json), ("entries", move.accepted.entries.json)]
            )
        }
        return move
    }

    private func notes(_ move: QueueMove, _ warning: String?) -> [Field] {
        let dead = move.source.row.counters.dead
        return [
            Field("dead", dead, as: "dead letters that stay").inTable(if: dead > 0),
            Field("warning", warning).only(if: warning != nil),
        ]
    }

    private func printPlan(_ move: QueueMove, _ warning: String?) throws {
        let store = toStore.map { " in \($0)" } ?? ""
        try format.forObject.printPlan(
            "move \(counted(move.tally.entries, "entry", "entries")) from '\(region)' to "
                + "'\(move.target.region)'\(store)",
            [
                Field(json: "verb", "move"), Field(json: "store", argument.store), Field(json: "region", region),
                Field(json: "entries", move.tally.entries),
                Field("rawBytes", move.tally.bytes, as: "size", bytesText(move.tally.bytes)),
                Field("skipped", move.accepted.entries, as: "accepted before").only(if: skipAccepted),
            ] + notes(move, warning),
            next: Advice.typed() + " --yes"
        )
    }
}
