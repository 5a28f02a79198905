package import HoldfastTextFormats
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// Retries dead letters, after checking that they would not overwrite newer writes with stale values.
package struct GuardedRetry: Sendable {
    package enum Refusal: Sendable {
        /// These dead letters were not selected, but have the same keys as selected ones.
        ///
        /// They hold back those keys, so the selected ones would become dead letters again.
        case partOfKey([DeadLetter])
        /// Some dead letters would be delivered after newer writes of their keys, or might be.
        case order(OrderFindings)
        /// The same while keys are held back, where parking the queued writes of `key` and of the others keeps the order.
        case queuedBehind(OrderFindings, key: [UInt8])
    }

    package struct Result: Sendable {
        package var retried: UInt64 = 0
        /// The number of dead letters that were dropped as replaced; nil unless the policy allows that.
        package var dropped: UInt64?
        /// The positions of the dead letters that stay, because their order is unknown.
        package var undecided: [UInt64] = []
        /// Says that writes were appended during a retry whose order the store could not check yet.
        package var warning: String?

        /// The fields of a response, apart from the number of retried dead letters.
        package var jsonFields: [(String, JSON)] {
            let count = undecided.isEmpty ? nil : undecided.count
            return (["dropped": dropped, "undecided": count, "orderWarning": warning] as JSONFields).all
        }
    }

    package enum Outcome: Sendable {
        case done(Result)
        case refused(Refusal)
    }

    /// The maximum number of dead letters that `partOfKey` lists.
    package static let lettersNamed = 8
    /// The raw bytes to retry with one command, whose transaction holds several copies of them in memory.
    private static let batchBytes = 4 << 20

    private let region: RegionID
    private let selection: DeadLetterSelection
    private let policy: OrderPolicy

    package init(_ region: RegionID, _ selection: DeadLetterSelection, _ policy: OrderPolicy) {
        (self.region, self.selection, self.policy) = (region, selection, policy)
    }

    /// Checks in `store` that the selected dead letters are safe to retry, and then retries them through `perform`.
    package func run(
        _ store: some StoreReading,
        perform: (FailoverCommand) async throws(HoldfastError) -> FailoverOutcome
    ) async throws(HoldfastError) -> Outcome {
        let end = try await store.statistics(of: region).nextPosition
        let parksKeys = try await store.replaySettings(for: region).exhaustion.holdsBackKeys
        // Read the selection before it is checked, so that a write that becomes a dead letter meanwhile is left alone.
        var letters: [Group] = []
        try await store.eachDeadLetter(region) { letter in
            if selection.matches(letter.position, letter.write) { letters.append(Group(letter)) }
            return true
        }
        var watch = policy == .force ? nil : try await store.watchOrder(of: region, isRetry: true)
        let findings = policy == .force ? OrderFindings() : try await store.supersededDeadLetters(of: region, selection)
        // This follows the scan of the queue, so that it covers the writes that the replay has parked meanwhile.
        let others = parksKeys ? try await otherLetters(withKeysOf: letters, store) : []
        if let late = others.first(where: { selection.matches($0.position, $0.write) }) {
            throw .concurrentWrite(at: late.position, of: region)
        }
        guard others.isEmpty else { return .refused(.partOfKey(others)) }
        guard findings.isEmpty || policy == .dropReplaced else {
            guard parksKeys, let key = findings.queuedKey else { return .refused(.order(findings)) }
            return .refused(.queuedBehind(findings, key: key))
        }
        let (replaced, undecided) = (Set(findings.replaced), Set(findings.undecided))
        // A dead letter that stays would make the retried ones of its key dead letters again.
        let heldKeys = Set(letters.filter { parksKeys && undecided.contains($0.first) }.map(\.keyHash))
        letters.removeAll { replaced.contains($0.first) }
        func stays(_ letter: Group) -> Bool { undecided.contains(letter.first) || heldKeys.contains(letter.keyHash) }
        var result = Result(dropped: policy == .dropReplaced ? 0 : nil, undecided: letters.filter(stays).map(\.first))
        letters.removeAll(where: stays)
        func warning() async -> String? {
            guard policy != .force, watch == nil, result.retried > 0,
                (try? await store.statistics(of: region).nextPosition) ?? .max > end + result.retried
            else { return nil }
            return "Newer writes were appended during the retry. If any had the same key as a retried dead letter, the "
                + "older value will overwrite it in '\(region)', unless the receiver compares times or clocks."
        }
        func retry(_ positions: Set<UInt64>, keys: [UInt64]) async throws(HoldfastError) {
            var left = positions.count
            // One command has one transaction, which may not take all of them.
            while left > 0, let check = try await watch?.check(keys, in: store) {
                do throws(HoldfastError) {
                    let outcome = try await perform(.retryChecked(.positions(positions), check))
                    guard case .appended(let receipts) = outcome else { throw FailoverOutcome.wrong }
                    guard let receipt = receipts.first else { return }
                    watch?.record(receipt.positions)
                    result.retried += UInt64(receipt.accepted)
                    left -= receipt.accepted
                } catch {
                    // Until an upgrade is complete, the store cannot check the order, and the result has a warning.
                    guard error.code == .unknownCommand else { throw error }
                    watch = nil
                }
            }
            guard left > 0 else { return }
            result.retried += try await perform(.retryDead(region, .positions(positions), below: .max)).processed.count
        }
        do throws(HoldfastError) {
            for part in replaced.isEmpty ? [] : DeadLetterSelection.positions(replaced).parts {
                let count = try await perform(.dropDead(region, part, below: .max)).processed.count
                result.dropped? += count
            }
            try await Self.retry(parksKeys ? Group.groupedByKey(letters) : letters) {
                (groups) async throws(HoldfastError) in
                for case .positions(let part) in DeadLetterSelection.positions(Set(groups.flatMap(\.positions))).parts {
                    try await retry(part, keys: groups.map(\.keyHash))
                }
            }
            result.warning = await warning()
            return .done(result)
        } catch {
            var error = error
            if result.retried > 0 {
                error.count = result.retried
                error.message += " Dead letters that were queued before this error: \(result.retried)."
                if let warning = await warning() { error.message += " \(warning)" }
            }
            if let dropped = result.dropped, dropped > 0 {
                error.message += " Replaced dead letters that were dropped before this error: \(dropped)."
            }
            throw error
        }
    }

    /// Dead letters of one key that must be retried together, without their keys and values.
    private struct Group {
        /// Stands for the key, to save memory; keys that collide are merely retried or held back together.
        ///
        /// A dead letter without a key has its position here, so that it belongs with no other.
        let keyHash: UInt64
        let first: UInt64
        /// The other positions; most groups have none, and then need no allocation for them.
        private var later: [UInt64] = []
        private(set) var bytes: Int

        var positions: [UInt64] { [first] + later }

        init(_ letter: DeadLetter) {
            keyHash = letter.write.key.isEmpty ? letter.position : OrderWatch.hash(letter.write.key)
            first = letter.position
            bytes = letter.write.rawBytes
        }

        /// One group for each key, because the replay would park a part of a key's letters again.
        static func groupedByKey(_ letters: [Self]) -> [Self] {
            var (groups, indexes): ([Self], [UInt64: Int]) = ([], [:])
            for letter in letters {
                if let index = indexes[letter.keyHash] {
                    groups[index].later += letter.positions
                    groups[index].bytes += letter.bytes
                } else {
                    indexes[letter.keyHash] = groups.count
                    groups.append(letter)
                }
            }
            return groups
        }
    }

    /// Calls `body` with as many groups as fit, and throws if any did not.
    ///
    /// A group that does not fit holds back the later ones of its key, but not much smaller ones of other keys.
    private static func retry(_ groups: [Group], _ body: (ArraySlice<Group>) async throws(HoldfastError) -> Void)
        async throws(HoldfastError)
    {
        var done = 0
        do throws(HoldfastError) {
            while done < groups.count {
                try await batch(from: groups[done...]).forEachFittingPart { (part) async throws(HoldfastError) in
                    try await body(part)
                    done += part.count
                }
            }
        } catch {
            guard error.code == .full else { throw error }
            let refused = groups[done]
            var heldKeys: Set = [refused.keyHash]
            let smaller = groups[done...].filter { group in
                let isSmaller = group.positions.count < refused.positions.count || 2 * group.bytes < refused.bytes
                if !isSmaller { heldKeys.insert(group.keyHash) }
                return !heldKeys.contains(group.keyHash)
            }
            try await retry(smaller, body)
            throw error
        }
    }

    /// The first groups, up to the one that reaches ``batchBytes``.
    private static func batch(from groups: ArraySlice<Group>) -> [Group] {
        var batch: [Group] = []
        var bytes = 0
        for group in groups {
            batch.append(group)
            bytes += group.bytes
            if bytes >= batchBytes { break }
        }
        return batch
    }

    /// The first few dead letters that are not among `letters`, but have one of their keys.
    private func otherLetters(withKeysOf letters: [Group], _ store: some StoreReading) async throws(HoldfastError)
        -> [DeadLetter]
    {
        let (keys, positions) = (Set(letters.map(\.keyHash)), Set(letters.map(\.first)))
        var others: [DeadLetter] = []
        try await store.eachDeadLetter(region) { letter in
            if !positions.contains(letter.position), keys.contains(Group(letter).keyHash), !letter.isLateWrite {
                others.append(letter)
            }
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
        case .order(let findings), .queuedBehind(let findings, _): findings.code
        }
    }

    /// How to retry dead letters without reordering or deleting a write.
    package static let parkingAdvice =
        "To keep all writes in their order, park the queued writes of these keys and retry again. A "
        + "running replay parks them by itself, so resume it if it is paused."

    /// The message for a client; `flags` are its spellings of the policies, by default those of the HTTP API.
    package func message(
        _ region: RegionID,
        flags: (drop: String, force: String) = ("'dropReplaced=true'", "'force=true'")
    ) -> String {
        switch self {
        case .partOfKey(let letters):
            "All dead letters of a key must be retried together. Position \(letters[0].position) has "
                + "the same key, but was not selected. Nothing was queued. Add that position, or select with 'key'."
        case .queuedBehind(let findings, _):
            Self.order(findings).message(region, flags: flags) + " " + Self.parkingAdvice
        case .order(let findings):
            "Nothing was queued, because "
                + findings.explanation(
                    "\(findings.positions.count) dead letters",
                    for: region,
                    flags: flags
                )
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
