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
        /// `warning` says that the region may have newer writes that could not be checked.
        case done(retried: UInt64, dropped: UInt64, warning: String?)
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
        let before = try await store.statistics(of: region)
        let parksKeys = try await store.replaySettings(for: region).exhaustion == .parkKey
        // Read the selection before it is checked, so that a write that becomes a dead letter meanwhile is left alone.
        var (letters, dead) = ([Letter](), [UInt64]())
        try await store.eachDeadLetter(region) { letter in
            dead.append(letter.position)
            if selection.matches(letter.position, letter.write) { letters.append(Letter(letter)) }
            return true
        }
        let others = parksKeys ? try await otherLettersOfKeys(store) : []
        guard others.isEmpty else { return .refused(.partOfKey(others)) }
        let replaced = policy == .retry ? [] : try await store.replacedLetters(of: region, selection)
        guard replaced.isEmpty || policy == .drop else { return .refused(.replaced(replaced.sorted())) }
        letters.removeAll { replaced.contains($0.position) }
        let head = try await store.statistics(of: region).headPosition
        var (dropped, retried): (UInt64, UInt64) = (0, 0)
        func warning() async -> String? {
            guard policy != .retry, retried > 0, let first = letters.first?.position else { return nil }
            let end = (try? await store.statistics(of: region).nextPosition) ?? .max
            let left = head - min(head, first) - UInt64(dead.count { $0 >= first && $0 < head })
            return orderWarning(left: left, hasAppends: end > before.nextPosition + retried, parksKeys: parksKeys)
        }
        do throws(HoldfastError) {
            for part in replaced.isEmpty ? [] : DeadLetterSelection.positions(replaced).parts {
                dropped += try await perform(.dropDead(region, part, below: .max)).processed.count
            }
            try await Self.groups(of: letters, parksKeys: parksKeys).forEachFittingPart {
                (groups) async throws(HoldfastError) in
                for part in DeadLetterSelection.positions(Set(groups.joined())).parts {
                    retried += try await perform(.retryDead(region, part, below: .max)).processed.count
                }
            }
            return .done(retried: retried, dropped: dropped, warning: await warning())
        } catch {
            var error = error
            if retried > 0 {
                error.count = retried
                error.message += " Dead letters that were queued before this error: \(retried)."
                if let warning = await warning() { error.message += " \(warning)" }
            }
            if dropped > 0 {
                error.message += " Replaced dead letters that were dropped before this error: \(dropped)."
            }
            throw error
        }
    }

    /// A selected dead letter, without its value.
    private struct Letter {
        let position: UInt64
        let key: [UInt8]
        let origin: RegionID

        init(_ letter: DeadLetter) {
            (position, key, origin) = (letter.position, letter.write.key, letter.write.origin)
        }
    }

    /// Divides the letters' positions into the smallest consecutive groups that can be retried one at a time.
    ///
    /// The letters of a key stay together under `parkKey`, which would park the retried ones again. They also stay
    /// together if their origins differ, because only their positions say which is newer.
    private static func groups(of letters: [Letter], parksKeys: Bool) -> [[UInt64]] {
        var keys: [[UInt8]: (last: Letter, staysTogether: Bool)] = [:]
        for letter in letters {
            let isMixed = keys[letter.key].map { $0.staysTogether || $0.last.origin != letter.origin } ?? false
            keys[letter.key] = (letter, parksKeys || isMixed)
        }
        var (groups, end) = ([[UInt64]](), UInt64(0))
        for letter in letters {
            if groups.isEmpty || letter.position > end { groups.append([]) }
            groups[groups.count - 1].append(letter.position)
            if let key = keys[letter.key], key.staysTogether { end = max(end, key.last.position) }
        }
        return groups
    }

    /// Warns of the newer writes that could not be checked, because they had `left` the queue or arrived too late.
    private func orderWarning(left: UInt64, hasAppends: Bool, parksKeys: Bool) -> String? {
        guard left > 0 || hasAppends else { return nil }
        let writes =
            left > 0
            ? "\(left) later \(left == 1 ? "write has" : "writes have") already left the queue"
            : "Newer writes were appended during the retry"
        let exception = parksKeys && !hasAppends ? ", or 'parkKey' has held back those writes all the time" : ""
        return "\(writes). If any had the same key as a retried dead letter, the older value will overwrite it in "
            + "'\(region)', unless the receiver compares times or clocks\(exception)."
    }

    private func otherLettersOfKeys(_ store: some StoreReading) async throws(HoldfastError) -> [DeadLetter] {
        guard case .positions(let positions) = selection else { return [] }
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
