import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension DeadLetterQueue {
    struct Retry: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "retry",
            abstract: "Move dead letters back to the end of the queue.",
            discussion: """
                Each dead letter gets a new position. If the queue has a newer write of the same key, the retried \
                write would overwrite it with the old value. In that case nothing is queued, and the exit code is 1. \
                Run the command again with one of these flags:

                  --drop-replaced   if a write replaces the whole value of its key
                  --force           if every write counts, or the receiver compares times

                The same happens if it is unknown which of two writes is newer, or if a later write may have overtaken \
                the dead letter. --drop-replaced leaves such dead letters where they are, retries the others, and \
                exits with 1. If a write of a selected key arrives during the command, the command stops there.

                Under 'parkKey', all dead letters of a key must be retried together, because a write is \
                parked again as long as its key has another dead letter. A selection that includes only some of them \
                is refused with exit code 1. If later writes of the key are still queued, park them first to keep the \
                order.

                Example:
                  holdfast dlq retry ./store --region eu-west-1 --key user:7
                """
        )

        @OptionGroup var changed: Changed
        @Flag(help: "Discard the dead letters whose key certainly has a newer write in the queue.")
        var dropReplaced = false
        @Flag(help: "Retry all selected dead letters, even if their keys may have newer writes.")
        var force = false
        @OptionGroup var format: FormatOption

        private var argument: StoreArgument { changed.argument }
        private var region: RegionID { changed.region }

        func validate() throws {
            if dropReplaced, force { throw ValidationError("Give only one of --drop-replaced and --force.") }
        }

        var afterInterruption: String? {
            "Each dead letter is either queued again or still parked. 'holdfast dlq list' shows those that are left."
        }

        func run() async throws {
            let (selection, found) = try changed.find()
            let (result, left) = try await argument.withStore { store in
                let policy = OrderPolicy(dropReplaced: dropReplaced, force: force)
                let retry = GuardedRetry(region, selection.letters(found), policy)
                let outcome = try await retry.run(store) { (command) async throws(HoldfastError) in
                    guard case .retryDead = command else { return try await store.execute(command) }
                    // `GuardedRetry` has already checked whether newer writes of the same keys are queued.
                    return try await store.execute(command, ["force": true])
                }
                switch outcome {
                case .refused(let refusal): throw failure(refusal, selection)
                case .done(let result): return (result, try await store.statistics(of: region).dead)
                }
            }
            let (undecided, warning) = (result.undecided, result.warning)
            try format.forObject.print([
                Field("region", region), Field("retried", result.retried, as: "queued again"),
                Field("dropped", result.dropped ?? 0, as: "dropped, since replaced").only(if: dropReplaced),
                Field("undecided", undecided.count, as: "left, order unknown").only(if: !undecided.isEmpty),
                Field("dead", left, as: "dead letters left"),
                Field(json: "orderWarning", warning).only(if: warning != nil),
            ])
            if let warning, HoldfastTool.takesText { errorOutput("holdfast: \(warning)") }
            guard let first = undecided.first else { return }
            throw Failure(
                .other,
                code: OrderFindings.unknownCode,
                "\(counted(UInt64(undecided.count), "dead letter stays", "dead letters stay")), because it is unknown "
                    + "whether other writes of the same keys are newer. Compare the writes of these keys, and then "
                    + "drop the dead letters, or retry them with --force.",
                next: showCommand(first),
                members(undecided)
            )
        }

        private func showCommand(_ position: UInt64) -> String {
            "holdfast dlq show \(shellQuoted(argument.store)) --region \(region) --position \(position)"
        }

        private func members(_ positions: [UInt64]) -> [(String, JSON)] {
            [("region", region.json), ("positions", Array(positions.prefix(Self.positionsListed)).json)]
        }

        private func failure(_ refusal: GuardedRetry.Refusal, _ selection: EntrySelection) -> Failure {
            let command = "holdfast dlq retry \(shellQuoted(argument.store)) --region \(region)"
            switch refusal {
            case .order(let findings):
                let count = counted(UInt64(findings.positions.count), "dead letter")
                return Failure(
                    .other,
                    code: refusal.code,
                    "Nothing was queued, because "
                        + findings.explanation(count, for: region, flags: ("--drop-replaced", "--force"))
                        + (findings.hasUnseenWrites ? "" : " Decide before the queued writes are sent."),
                    next: findings.replaced.isEmpty
                        ? showCommand(findings.positions[0]) : "\(command) \(selection.words) --drop-replaced",
                    members(findings.positions)
                )
            case .queuedBehind(let findings, let key):
                var filter = EntrySelection()
                filter.key = key
                let place = "\(shellQuoted(argument.store)) --region \(region)"
                return Failure(
                    .other,
                    code: refusal.code,
                    "Nothing was queued, because \(counted(UInt64(findings.positions.count), "dead letter")), the "
                        + "first at position \(findings.positions[0]), would follow queued writes of the same keys "
                        + "that are newer, or may be. \(GuardedRetry.Refusal.parkingAdvice) If a write replaces the "
                        + "whole value of its key, you can add --drop-replaced instead, or --force if the order does "
                        + "not matter.",
                    next: "holdfast park \(place) \(filter.words) --yes",
                    members(findings.positions)
                )
            case .partOfKey(let letters):
                let more = letters.count < GuardedRetry.lettersNamed ? "" : " and perhaps others"
                return Failure(
                    .other,
                    code: refusal.code,
                    "All dead letters of a key must be retried together. Those at positions "
                        + "\(letters.map(\.position).text)\(more) have the same keys and are not selected, so the "
                        + "retried ones would be parked again. Nothing was queued.",
                    next: "\(command) --key \(shellQuoted(letters[0].write.keyText))",
                    members(letters.map(\.position))
                )
            }
        }

        /// The maximum number of positions in an error's JSON object.
        private static let positionsListed = 1000
    }
}
