package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// Retries dead letters, after checking that they would not overwrite newer writes with stale values.
package struct GuardedRetry: Sendable {
    /// What happens to a dead letter whose key has a newer write in the queue.
    package enum Policy: Sendable {
        case refuse, drop, retry
    }

    package enum Refusal: Sendable {
        /// These dead letters were not selected, but have the same keys as selected ones.
        ///
        /// Under the policy `parkKey`, the selected ones would therefore become dead letters again.
        case partOfKey([DeadLetter])
        /// The dead letters at these positions, in ascending order, would be delivered after newer writes of their
        /// keys.
        case replaced([UInt64])
    }

    package enum Outcome: Sendable {
        case done(retried: UInt64, dropped: Set<UInt64>)
        case refused(Refusal)
    }

    /// The maximum number of dead letters that `partOfKey` lists.
    package static let lettersNamed = 8

    private let region: RegionID
    private let selection: DeadLetterSelection
    private let policy: Policy

    package init(_ region: RegionID, _ selection: DeadLetterSelection, _ policy: Policy) {
        (self.region, self.selection, self.policy) = (region, selection, policy)
    }

    /// Checks in `store` that the selected dead letters are safe to retry, and then retries them through `perform`.
    ///
    /// With the policy `drop`, it first drops those whose key has a newer write in the queue.
    package func run(
        _ store: some StoreReading,
        perform: (FailoverCommand) async throws(HoldfastError) -> FailoverOutcome
    ) async throws(HoldfastError) -> Outcome {
        let others = try await otherLettersOfKeys(store)
        guard others.isEmpty else { return .refused(.partOfKey(others)) }
        let replaced = policy == .retry ? [] : try await store.replacedLetters(of: region, selection)
        guard replaced.isEmpty || policy == .drop else { return .refused(.replaced(replaced.sorted())) }
        var dropped: UInt64 = 0
        do throws(HoldfastError) {
            for part in replaced.isEmpty ? [] : DeadLetterSelection.positions(replaced).parts {
                dropped += try await perform(.dropDead(region, part, below: .max)).processed.count
            }
            let retried = try await perform(.retryDead(region, selection, below: .max)).processed.count
            return .done(retried: retried, dropped: replaced)
        } catch {
            var error = error
            if dropped > 0 {
                error.message += " Replaced dead letters that were dropped before this error: \(dropped)."
            }
            throw error
        }
    }

    private func otherLettersOfKeys(_ store: some StoreReading) async throws(HoldfastError) -> [DeadLetter] {
        guard case .positions(let positions) = selection,
            try await store.replaySettings(for: region).exhaustion == .parkKey
        else { return [] }
        var (keys, others): (Set<[UInt8]>, [DeadLetter]) = ([], [])
        try await store.eachDeadLetter(region) { letter in
            if positions.contains(letter.position) { keys.insert(letter.write.key) }
            return true
        }
        try await store.eachDeadLetter(region) { letter in
            if keys.contains(letter.write.key), !positions.contains(letter.position) { others.append(letter) }
            return others.count < Self.lettersNamed
        }
        return others
    }
}

extension GuardedRetry.Refusal {
    /// The error code, which is the same in the tool, on the socket and over HTTP.
    package var code: String {
        switch self {
        case .partOfKey: "partOfKey"
        case .replaced: "replaced"
        }
    }

    /// The message for a client of the HTTP API or of the socket.
    package func message(_ region: RegionID) -> String {
        switch self {
        case .partOfKey(let letters):
            "Under 'parkKey', all dead letters of a key must be retried together. Position \(letters[0].position) has "
                + "the same key, but was not selected. Nothing was queued. Add that position, or select with 'key'."
        case .replaced(let positions):
            "Nothing was queued, because '\(region)' would end with old values: \(positions.count) dead letters, the "
                + "first at position \(positions[0]), would follow newer writes of the same keys. If a write replaces "
                + "the whole value of its key, add 'dropReplaced=true'. If every write counts, or the receiver "
                + "compares times or clocks, add 'force=true'."
        }
    }
}

extension StoreReading {
    /// Calls `body` with the dead letters of a region in the order of their positions, until it returns false.
    package func eachDeadLetter(_ region: RegionID, from start: UInt64 = 0, _ body: (DeadLetter) -> Bool)
        async throws(HoldfastError)
    {
        var next = start
        while true {
            let letters = try await read { [next] (view) throws(HoldfastError) in
                var (letters, bytes): ([DeadLetter], Int) = ([], 0)
                try view.deadLetters(of: region, from: next) { (letter) throws(HoldfastError) in
                    letters.append(letter)
                    bytes += letter.write.rawBytes
                    return letters.count < 256 && bytes < view.readBytes
                }
                return letters
            }
            guard let last = letters.last, letters.allSatisfy(body) else { return }
            next = last.position + 1
        }
    }

    /// The positions of the selected dead letters.
    package func deadPositions(_ region: RegionID, _ selection: DeadLetterSelection) async throws(HoldfastError) -> Set<
        UInt64
    > {
        var found: Set<UInt64> = []
        try await eachDeadLetter(region) { letter in
            if selection.matches(letter.position, letter.write) { found.insert(letter.position) }
            return true
        }
        return found
    }
}
