import ArgumentParser
import Holdfast
import TextFormats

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

                Under the 'parkKey' policy, all dead letters of a key must be retried together, because a write is \
                parked again as long as its key has another dead letter. A selection that includes only some of them \
                is refused with exit code 1.

                Example:
                  holdfast dlq retry ./store --region eu-west-1 --key user:7
                """
        )

        @OptionGroup var changed: Changed
        @Flag(help: "Discard the dead letters whose key has a newer write in the queue, and retry the others.")
        var dropReplaced = false
        @Flag(help: "Retry all selected dead letters, even if newer writes of their keys are queued.")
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
            let (retried, dropped, warning, left) = try await argument.withStore { store in
                // `GuardedRetry` checks here whether newer writes of the same keys are queued, so that the check also
                // works with a service of an earlier release.
                let checked: JSONFields = ["force": store.usesSocket ? nil : true]
                let retry = GuardedRetry(
                    region,
                    selection.letters(found),
                    force ? .retry : dropReplaced ? .drop : .refuse
                )
                let outcome = try await retry.run(store) { (command) async throws(HoldfastError) in
                    guard case .retryDead = command else { return try await store.execute(command) }
                    return try await store.execute(command, checked)
                }
                switch outcome {
                case .refused(let refusal): throw failure(refusal, selection)
                case .done(let retried, let dropped, let warning):
                    return (retried, dropped, warning, try await store.statistics(of: region).dead)
                }
            }
            try format.forObject.print([
                Field("region", region), Field("retried", retried, as: "queued again"),
                Field("dropped", dropped, as: "dropped, since replaced").only(if: dropReplaced),
                Field("dead", left, as: "dead letters left"),
                Field(json: "orderWarning", warning).only(if: warning != nil),
            ])
            if let warning, HoldfastTool.takesText { errorOutput("holdfast: \(warning)") }
        }

        private func failure(_ refusal: GuardedRetry.Refusal, _ selection: EntrySelection) -> Failure {
            let command = "holdfast dlq retry \(shellQuoted(argument.store)) --region \(region)"
            switch refusal {
            case .replaced(let positions):
                return Failure(
                    .other,
                    code: refusal.code,
                    """
                    Nothing was queued, because '\(region)' would end up with old values: \
                    \(counted(UInt64(positions.count), "dead letter")), the first at position \(positions[0]), would \
                    follow newer writes of the same keys. Decide before the newer writes are sent. If a write replaces \
                    the whole value of its key, drop the old ones with the command below. If every write counts, or \
                    the receiver compares times or clocks, use --force instead of --drop-replaced.
                    """,
                    next: "\(command) \(selection.words) --drop-replaced",
                    [("region", region.json), ("positions", Array(positions.prefix(Self.positionsListed)).json)]
                )
            case .partOfKey(let letters):
                let more = letters.count < GuardedRetry.lettersNamed ? "" : " and perhaps others"
                return Failure(
                    .other,
                    code: refusal.code,
                    "Under 'parkKey', all dead letters of a key must be retried together. Those at positions "
                        + "\(letters.map(\.position).text)\(more) have the same keys and are not selected, so the "
                        + "retried ones would be parked again. Nothing was queued.",
                    next: "\(command) --key \(shellQuoted(letters[0].write.keyText))",
                    [("region", region.json), ("positions", letters.map(\.position).json)]
                )
            }
        }

        /// The maximum number of positions in an error's JSON object.
        private static let positionsListed = 1000
    }
}
