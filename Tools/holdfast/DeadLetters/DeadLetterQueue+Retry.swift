import ArgumentParser
import Holdfast
import TextFormats

extension DeadLetterQueue {
    struct Retry: AsyncParsableCommand, Interruptible {
        static let configuration = CommandConfiguration(
            commandName: "retry",
            abstract: "Move dead letters back to the end of the queue.",
            discussion: """
                Each gets a new position. If the queue has a newer write of the same key, the region would end with the \
                old value. Then nothing is queued, and the exit code is 1. Choose:

                  --drop-replaced   if a write replaces the whole value of its key
                  --force           if every write counts, or the receiver compares times or clocks

                Under 'parkKey', all dead letters of a key must be retried together, because a write is parked again \
                while its key has another dead letter. A selection with only some of them is refused with exit code 1.

                Example:
                  holdfast dlq retry ./store --region eu-west-1 --key user:7
                """
        )

        @OptionGroup var argument: StoreArgument
        @Option(help: "The region that has not received them.", completion: .regions, transform: regionArgument)
        var region: RegionID
        @OptionGroup var selection: Selection
        @Flag(help: "Discard the dead letters whose key has a newer write in the queue, and retry the others.")
        var dropReplaced = false
        @Flag(help: "Retry all, also behind newer writes of their keys.")
        var force = false
        @OptionGroup var format: FormatOption

        func validate() throws {
            try selection.checkGiven()
            if dropReplaced, force { throw ValidationError("Give only one of --drop-replaced and --force.") }
        }

        var afterInterruption: String? {
            "Each dead letter is either queued again or still parked. 'holdfast dlq list' shows those that are left."
        }

        func run() async throws {
            let (retried, dropped, left) = try await argument.withStore { store in
                let found = try await store.deadPositions(region, selection.selection)
                try selection.checkFound(found, region, argument.store)
                try await checkKeys(store, found)
                let dropped = try await settleReplaced(store)
                try await warnOfDelivered(store, found, dropped)
                let retried = try await store.execute(.retryDead(region, selection.selection, below: .max)).settled
                    .count
                return (retried, dropped.count, try await store.statistics(of: region).dead)
            }
            try format.forObject.print([
                Field("region", region), Field("retried", retried, as: "queued again"),
                Field("dropped", dropped, as: "dropped, since replaced").only(if: dropReplaced),
                Field("dead", left, as: "dead letters left"),
            ])
        }

        /// Drops the dead letters that a queued write replaces, and returns them; without the option, refuses the retry.
        private func settleReplaced(_ store: StoreAccess) async throws -> Set<UInt64> {
            guard !force else { return [] }
            let replaced = try await store.replacedLetters(of: region, selection.selection)
            guard !replaced.isEmpty else { return [] }
            guard !dropReplaced else {
                for part in DeadLetterSelection.positions(replaced).parts {
                    try await store.execute(.dropDead(region, part, below: .max))
                }
                return replaced
            }
            let positions = replaced.sorted()
            let command = "holdfast dlq retry \(shellQuoted(argument.store)) --region \(region) \(selection.words)"
            throw Failure(
                .other,
                code: "replaced",
                "Nothing was queued, because '\(region)' would end with old values: "
                    + "\(counted(UInt64(replaced.count), "dead letter")), the first at position \(positions[0]), would "
                    + "follow newer writes of the same keys. Decide before those are sent. If a write replaces the whole value of its key, drop the old ones with "
                    + "the command below. If every write counts, or the receiver compares times or clocks, use --force "
                    + "instead of --drop-replaced.",
                next: "\(command) --drop-replaced",
                [("region", region.json), ("positions", positions.prefix(Self.positionsListed).map(\.json).json)]
            )
        }

        /// Says that the region may already have newer writes of the same keys; the store does not keep the keys of
        /// delivered writes.
        private func warnOfDelivered(
            _ store: StoreAccess,
            _ found: Set<UInt64>,
            _ dropped: Set<UInt64>
        ) async throws {
            guard !force, let first = found.subtracting(dropped).min(), HoldfastTool.takesText,
                try await store.replaySettings(for: region).exhaustion != .parkKey
            else { return }
            var dead = UInt64(dropped.count { $0 > first })
            try await store.eachDeadLetter(region) { if $0.position >= first { dead += 1 } }
            let passed = try await store.statistics(of: region).headPosition - first
            guard passed > dead else { return }
            talk(
                "holdfast: \(counted(passed - dead, "later write has", "later writes have")) left the queue since. If one "
                    + "had the key of a dead letter, '\(region)' now gets an older value after it, unless its receiver "
                    + "compares times or clocks."
            )
        }

        /// Refuses to retry only some dead letters of a key, because they would be parked again, after the others.
        private func checkKeys(_ store: StoreAccess, _ found: Set<UInt64>) async throws {
            guard !selection.positions.isEmpty else { return }
            guard try await store.replaySettings(for: region).exhaustion == .parkKey else { return }
            var (chosen, left): (Set<[UInt8]>, [DeadLetter]) = ([], [])
            try await store.eachDeadLetter(region) { letter in
                if found.contains(letter.position) { chosen.insert(letter.write.key) }
            }
            try await store.eachDeadLetter(region) { letter in
                guard left.count < Self.lettersNamed, !found.contains(letter.position) else { return }
                if chosen.contains(letter.write.key) { left.append(letter) }
            }
            guard let first = left.first else { return }
            let positions = left.map(\.position).text
            let more = left.count < Self.lettersNamed ? "" : " and perhaps others"
            throw Failure(
                .other,
                code: "partOfKey",
                "Under 'parkKey', all dead letters of a key must be retried together. Those at positions "
                    + "\(positions)\(more) have the same keys and are not selected, so the retried ones would be "
                    + "parked again. Nothing was queued.",
                next: "holdfast dlq retry \(shellQuoted(argument.store)) --region \(region) --key "
                    + shellQuoted(first.write.keyText),
                [("region", region.json), ("positions", left.map(\.position).json)]
            )
        }

        /// The most positions that a message lists, and the JSON object for an error.
        private static let (lettersNamed, positionsListed) = (8, 1000)
    }
}

extension StoreAccess {
    /// The positions of the selected dead letters.
    func deadPositions(_ region: RegionID, _ selection: DeadLetterSelection) async throws -> Set<UInt64> {
        var found: Set<UInt64> = []
        try await eachDeadLetter(region) { letter in
            if selection.matches(letter.position, letter.write) { found.insert(letter.position) }
        }
        return found
    }

    /// Calls `body` with every dead letter of a region, in the order of the positions; reads 256 at a time.
    func eachDeadLetter(_ region: RegionID, _ body: (DeadLetter) -> Void) async throws {
        var next: UInt64 = 0
        while true {
            let letters = try await deadLetters(of: region, from: next, limit: 256)
            guard let last = letters.last else { return }
            for letter in letters { body(letter) }
            next = last.position + 1
        }
    }
}
