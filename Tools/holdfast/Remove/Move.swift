import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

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

            The writes go to the end of the target's queue. If it has writes of the same keys that are newer, or may \
            be, nothing is moved either, unless you add one of these flags:
              --drop-replaced   if a write replaces the whole value of its key
              --force           if every write counts, or the receiver compares times

            Some writes can stay in the source, and the exit code is then 1: with --drop-replaced those whose order is \
            unknown, and those behind a dead letter of their key, which --force moves except under 'parkKey'. To move \
            dead letters too, retry them and move again.

            The source's region lacks the moved writes, so it is marked as needing a resync. If it had that mark for \
            another reason, the target is marked too.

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
    @Flag(help: "Delete the writes whose key certainly has a newer write in the target.")
    var dropReplaced = false
    @Flag(help: "Move the writes even if the target has newer writes of their keys.")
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
        let (plan, fields) = try await argument.withStore { source in
            guard let toStore, !isOneStore else { return try await move(from: source, to: source) }
            let target = try await StoreAccess(toStore)
            do {
                let result = try await move(from: source, to: target)
                await target.close()
                return result
            } catch {
                await target.close()
                throw error
            }
        }
        try format.forObject.print(fields)
        try checkNothingStays(plan)
    }

    /// Moves the entries, and returns the plan and the result.
    private func move(from source: StoreAccess, to target: StoreAccess) async throws -> (MovePlan, [Field]) {
        let plan = try plan()
        let (digest, hasBegun) = try plan.digest()
        // A finished move has no entries left to compare, and repeating it changes nothing.
        if !hasBegun || plan.tally.entries > 0 { try binding.check(digest, hasBegun: hasBegun) }
        let move = QueueMove(plan, from: source, to: target, reason: cause.reason ?? "")
        try await move.run()
        let left = try await source.statistics(of: region)
        let counts = [
            Field("region", region), Field("toRegion", plan.target.region, as: "to region"),
            Field("moved", move.moved.count), Field("duplicates", move.duplicates, as: "already in the target"),
            Field("dropped", move.dropped.count, as: "dropped, since replaced").only(if: dropReplaced),
            Field("remaining", left.entries, as: "still queued").inTable(if: left.entries > 0),
        ]
        let warning = Field("orderWarning", move.orderWarning, as: "warning").only(if: move.orderWarning != nil)
        let staying = stayingFields(plan, left.dead, try await source.hasLostWrites(region))
        let isMarked = left.needsResync && move.moved.count + move.dropped.count > 0
        let lacking = sourceFields(isMarked: isMarked, dead: left.dead)
        return (plan, counts + staying + lacking + [warning] + move.warningFields)
    }

    /// Throws if the move has left entries in the source, so that a script does not retire a queue that is not empty.
    private func checkNothingStays(_ plan: MovePlan) throws {
        guard let first = plan.staying.min() else { return }
        var sentences: [String] = []
        if plan.undecided > 0 {
            sentences.append(
                "\(counted(plan.undecided, "write stays", "writes stay")) in '\(region)', because it is unknown whether "
                    + "the target's writes of the same keys are newer. Compare the writes of these keys, and then drop "
                    + "the outdated ones, or move them with --force."
            )
        }
        if plan.heldBack > 0 {
            sentences.append(
                "\(counted(plan.heldBack, "write stays", "writes stay")) in '\(region)', because no write may "
                    + "overtake a dead letter of its key. Retry or drop the dead letters, and move again."
            )
        }
        throw Failure(
            .other,
            code: plan.undecided > 0 ? OrderFindings.unknownCode : "partOfKey",
            sentences.joined(separator: " "),
            next: getCommand(first),
            [("region", region.json), ("entries", plan.staying.count.json)]
        )
    }

    private func getCommand(_ position: UInt64) -> String {
        "holdfast get \(shellQuoted(argument.store)) --region \(region) --position \(position)"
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
            asNew: asNew,
            OrderPolicy(dropReplaced: dropReplaced, force: force)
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
        if let first = plan.forgotten.first {
            let count = plan.forgotten.tally.entries
            throw Failure(
                .other,
                code: "identityBelowFloor",
                "Nothing was moved. The target remembers only the latest identities of an origin. It would reject "
                    + "\(counted(count, "write")) as older than those, the first at position \(first) of '\(region)', "
                    + "and so could its receiver. To move all writes under new identities, add --as-new.",
                next: Advice.typedCommand(without: "--if-plan").replacing(" --skip-accepted", with: "") + " --as-new",
                [("region", region.json), ("entries", count.json)]
            )
        }
        let findings = plan.findings
        if let unseen = plan.unseenWrites {
            throw Failure(
                .other,
                code: OrderFindings.unknownCode,
                "Nothing was moved, because the order is unknown: \(unseen). A moved write would overwrite a newer one "
                    + "of its key. Compare the entries with the region's data, and drop the outdated ones. If the order "
                    + "is right, every write counts, or the receiver compares times or clocks, use --force.",
                next: "holdfast records \(shellQuoted(argument.store)) --region \(region)",
                [("region", region.json), ("entries", plan.tally.entries.json)]
            )
        }
        guard plan.policy == .refuse, let first = findings.positions.first else { return plan }
        let count = counted(UInt64(findings.positions.count), "write")
        throw Failure(
            .other,
            code: findings.code,
            "Nothing was moved, because "
                + findings.explanation(count, for: plan.target.region, flags: ("--drop-replaced", "--force")),
            next: findings.replaced.isEmpty ? getCommand(first) : nil,
            [("region", region.json), ("entries", findings.positions.count.json)]
        )
    }

    /// The output fields, for both the plan and the result, that count the entries which stay in the source.
    private func stayingFields(_ plan: MovePlan, _ dead: UInt64, _ needsResync: Bool) -> [Field] {
        [
            Field("undecided", plan.undecided, as: "stay, order unknown").only(if: plan.undecided > 0),
            Field("heldBack", plan.heldBack, as: "stay behind dead letters").only(if: plan.heldBack > 0),
            Field("dead", dead, as: "dead letters that stay").inTable(if: dead > 0),
            Field("needsResync", true, as: "target needs a resync").only(if: needsResync),
        ]
    }

    /// The fields of the result that say what the source's region lacks, and how its dead letters can follow.
    private func sourceFields(isMarked: Bool, dead: UInt64) -> [Field] {
        let place = "\(shellQuoted(argument.store)) --region \(region)"
        let consequence = "It is marked as needing a resync; follow \(ResyncAdvice.reference)"
        let retry = "To move the dead letters too, run this and then move again: holdfast dlq retry \(place) --all"
        return [
            Field("sourceNeedsResync", true, as: "source", "'\(region)' lacks the moved writes. \(consequence)")
                .only(if: isMarked),
            Field(text: "next", retry).only(if: dead > 0),
        ]
    }

    private func printPlan(_ plan: MovePlan) throws {
        let (store, warning) = (toStore.map { " in \($0)" } ?? "", try inFlightWarning(plan.source, argument.path))
        let row = plan.source.row
        let command = Advice.typedCommand(without: "--if-plan") + (through != nil ? "" : " --through \(plan.through)")
        try format.forObject.printPlan(
            "move \(counted(plan.tally.entries, "entry", "entries")) from '\(region)' to "
                + "'\(plan.target.region)'\(store)",
            [
                Field(json: "verb", "move"), Field(json: "store", argument.store), Field(json: "region", region),
                Field(json: "entries", plan.tally.entries),
                Field("rawBytes", plan.tally.bytes, as: "size", bytesText(plan.tally.bytes)),
                Field("skipped", plan.accepted.tally.entries, as: "accepted before").only(if: skipAccepted),
                Field("replaced", plan.findings.replaced.count).only(if: dropReplaced || force),
            ] + stayingFields(plan, row.counters.dead, plan.hasSourceLostWrites) + [
                Field(text: "source", "'\(region)' will lack these writes, and be marked as needing a resync")
                    .only(if: plan.tally.entries > 0),
                Field("warning", warning).only(if: warning != nil),
            ],
            next: try plan.digest().digest.applied(by: command)
        )
    }
}
