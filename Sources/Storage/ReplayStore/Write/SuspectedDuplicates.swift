internal import RegionFailover
internal import ReplayFormat

/// When a write whose identity the queue has accepted before counts as a duplicate.
package enum DuplicateRule: Sendable {
    /// Always, as in command version 1.
    case identity
    /// Unless it differs from the undelivered write with its identity, or from that write's fingerprint.
    case comparedIfHeld
    /// Only if it equals the undelivered write with its identity. A move needs this, because it then deletes its copy.
    case held
}

/// The suspected duplicates in one call, each matched with the undelivered write that has the same identity.
struct SuspectedDuplicates {
    /// The original of a suspected duplicate: the queued entry or dead letter that has the same identity.
    struct Match {
        var position: UInt64
        var isDeadLetter: Bool
        /// The fields in which the original differs from the newly appended write; empty for a true duplicate.
        var differences: [OutstandingWrite.Part]
    }

    struct Write {
        /// The index of this write among all writes of the append.
        let index: Int
        let identity: WriteIdentity
        /// Whether the identity is older than the deduplication window.
        let isForgotten: Bool
        /// The fingerprint of the original, if the queue has one.
        let fingerprint: UInt32?
        /// The queued entry or dead letter with the same identity; nil until it is found.
        fileprivate(set) var match: Match?
    }

    private let call: AppendCall
    /// For each frame of the append, the index of its first write among all writes of the append.
    private let frameStarts: [Int]
    /// The suspected duplicates, in the order in which they appear in the append.
    private(set) var writes: [Write] = []
    private var unmatchedCount = 0
    /// The index of each identity in `writes`, which is built only when a lookup misses the write at `next`.
    private var places: [WriteIdentity: Int] = [:]
    /// The index in `writes` that is expected to match next, since a retry usually keeps the original order.
    private var next = 0

    init(_ call: AppendCall) {
        self.call = call
        var start = 0
        frameStarts = call.frames.map { frame in
            defer { start += frame.count }
            return start
        }
    }

    mutating func add(_ identity: WriteIdentity, at index: Int, isForgotten: Bool, fingerprint: UInt32?) {
        writes.append(Write(index: index, identity: identity, isForgotten: isForgotten, fingerprint: fingerprint))
        unmatchedCount += 1
    }

    /// Whether the original of every suspected duplicate has been found.
    var isDone: Bool { unmatchedCount == 0 }

    /// The identity of the first suspected duplicate if all their originals have left the queue; otherwise nil.
    var departed: WriteIdentity? { unmatchedCount == writes.count ? writes.first?.identity : nil }

    /// The identities of the suspected duplicates whose originals have not been found yet.
    var unmatchedIdentities: [WriteIdentity] { writes.filter { $0.match == nil }.map(\.identity) }

    /// The identity of the first suspected duplicate whose original has not been found yet.
    var firstUnmatched: WriteIdentity? { writes.first { $0.match == nil }?.identity }

    // MARK: Comparing

    /// Matches the suspected duplicates with the block's entries at or after the position `head`.
    ///
    /// Returns the position of the last entry that matched, or nil if none did.
    mutating func compare(with block: UndeliveredWrites.Block, from head: UInt64) -> UInt64? {
        var last: UInt64?
        let first = block.positions.lowerBound
        let start = head > first ? Int(min(head - first, UInt64(block.entries.count))) : 0
        for slot in start..<block.entries.count {
            if isDone { break }
            guard let place = unmatchedIndex(of: block.entries.identity(slot)) else { continue }
            let position = first + UInt64(slot)
            let differences = block.entries.differences(slot, from: write(at: writes[place].index))
            recordMatch(at: place, Match(position: position, isDeadLetter: false, differences: differences))
            last = position
        }
        return last
    }

    /// Records `waiting`, a queued entry or dead letter, as the original of the suspected duplicate with its identity.
    mutating func compare(with waiting: OutstandingWrite, at position: UInt64, isDeadLetter: Bool) {
        guard let place = unmatchedIndex(of: waiting.identity) else { return }
        let differences = waiting.differences(from: write(at: writes[place].index))
        recordMatch(at: place, Match(position: position, isDeadLetter: isDeadLetter, differences: differences))
    }

    private mutating func unmatchedIndex(of identity: WriteIdentity) -> Int? {
        if next < writes.count, writes[next].match == nil, writes[next].identity == identity { return next }
        if places.isEmpty { for (place, write) in writes.enumerated() { places[write.identity] = place } }
        guard let place = places[identity], writes[place].match == nil else { return nil }
        return place
    }

    private mutating func recordMatch(at place: Int, _ match: Match) {
        writes[place].match = match
        unmatchedCount -= 1
        next = place + 1
    }

    /// Returns the append's write at `index`, decoding it from its frame if necessary.
    private func write(at index: Int) -> OutstandingWrite {
        if case .single(let single) = call.content { return single[0] }
        let frame = frameStarts.partitionPoint { $0 > index } - 1
        return call.frames[frame].entries.write(index - frameStarts[frame])
    }
}

extension SuspectedDuplicates {
    /// Returns the error for the first write that cannot be accepted as a duplicate; nil if there is none.
    ///
    /// A write is a conflict if it differs from the undelivered write with its identity, or from the fingerprint of one
    /// that has left. It is undecidable, and also rejected, if its identity is older than the deduplication window and
    /// no undelivered write has it.
    func refusal(by queue: QueueState) -> HoldfastError? {
        for write in writes {
            if let match = write.match {
                if !match.differences.isEmpty { return .conflict(queue.region, write, match) }
            } else if write.isForgotten {
                return .belowFloor(
                    queue.region,
                    write.identity,
                    write.index,
                    floor: queue.seen(of: write.identity.origin)?.ranges.floor
                )
            } else if call.duplicateRule == .held {
                return HoldfastError(
                    code: .illegalTransition,
                    message:
                        "The queue of region '\(queue.region)' has accepted write \(write.identity.sequence) of "
                        + "'\(write.identity.origin)' before and no longer holds it, so it cannot compare the two.",
                    region: queue.region
                )
            } else if let known = write.fingerprint, known != call.fingerprint(at: write.index) {
                return .conflict(queue.region, write)
            }
        }
        return nil
    }
}

extension HoldfastError {
    /// The error for a write that is older than the deduplication window and matches no undelivered write.
    static func belowFloor(
        _ region: RegionID,
        _ identity: WriteIdentity,
        _ index: Int,
        floor: SeenRanges.Number?
    ) -> Self {
        let floor = floor.map {
            WriteIdentity(origin: identity.origin, incarnation: $0.incarnation, sequence: $0.sequence)
        }
        var error = Self(
            code: .identityBelowFloor,
            text:
                "\("Write \(index), ", as: .place)sequence \(identity.sequence) of '\(identity.origin)', incarnation "
                + "\(identity.incarnation), may be a duplicate: the deduplication window of region '\(region)' only "
                + "covers writes after sequence \(floor?.sequence ?? 0) of incarnation \(floor?.incarnation ?? 0). "
                + "\(ErrorText.nothingQueued).",
            region: region
        )
        error.index = index
        error.identity = identity
        error.floor = floor
        return error
    }

    /// The error for a write that differs from the one with the same identity that has left the queue.
    fileprivate static func conflict(_ region: RegionID, _ write: SuspectedDuplicates.Write) -> Self {
        let identity = write.identity
        var error = Self(
            code: .identityConflict,
            text:
                "\("Write \(write.index), ", as: .place)sequence \(identity.sequence) of '\(identity.origin)', "
                + "incarnation \(identity.incarnation), is not the write that region '\(region)' has accepted under this "
                + "identity before. \(ErrorText.nothingQueued). If the writer's counter has started again or gone "
                + "back, raise its incarnation, and append all writes since then again. If this is a retry with "
                + "another value, its first attempt was accepted.",
            region: region
        )
        error.index = write.index
        error.identity = identity
        return error
    }

    /// The error for a write that differs from the queued entry or dead letter with the same identity.
    fileprivate static func conflict(
        _ region: RegionID,
        _ write: SuspectedDuplicates.Write,
        _ match: SuspectedDuplicates.Match
    ) -> Self {
        let identity = write.identity
        let parts = match.differences.map(\.rawValue)
        let differing =
            parts.count > 1 ? "\(parts.dropLast().joined(separator: ", ")) and \(parts[parts.count - 1])" : parts[0]
        let other = match.isDeadLetter ? "a dead letter" : "queued"
        let look =
            match.isDeadLetter
            ? "'holdfast dlq list STORE --region \(region)'"
            : "'holdfast get STORE --region \(region) --position \(match.position)'"
        var text: ErrorText =
            "\("Write \(write.index), ", as: .place)sequence \(identity.sequence) of '\(identity.origin)', incarnation "
            + "\(identity.incarnation), is not the write that is \(other) under this identity for region '\(region)', "
            + "at position \(match.position): its \(differing) \(parts.count > 1 ? "differ" : "differs"). "
            + "\(ErrorText.nothingQueued). Give a different write its own sequence, or a greater incarnation if the "
            + "sequence numbers were reset; \(look) shows the stored write."
        if identity.sequence > 1 << 53 {
            text +=
                " Programs that keep numbers as floating point, such as jq 1.6 and JavaScript, round sequences that "
                + "large."
        }
        var error = Self(code: .identityConflict, text: text, region: region)
        error.index = write.index
        error.identity = identity
        error.count = match.position
        return error
    }
}
