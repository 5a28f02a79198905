package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A sequential model of a deployment's queues for a ``LinearizabilityChecker``, with one partition per region.
///
/// A queue deduplicates writes by identity, even after a write has left the queue. Positions start at 1 and have no
/// gaps, in the order of the appends. Acknowledged and drained entries never reappear.
///
/// The model covers queues without limits, in which no entry is dropped, parked, lost or retried. It expects a drain to
/// take as many entries as were requested, but a replicated controller returns at most 768 KiB at once, so use small
/// writes. Omit a call from the history if it was refused for any reason other than `positionOutOfRange`, since it
/// changed nothing. With a replicated controller, read `statistics` with `linearizable` consistency.
///
/// A state consists of three numbers, however much was appended. It refers to data in the model, so it is valid only
/// with the model that created it, or with a copy of that model. A model retains every sequence of writes that it has
/// evaluated, so create a new one for each history.
package struct QueueModel: SequentialModel {
    /// The calls on a queue.
    package enum Call: Hashable, Sendable {
        /// An append of the writes with these identities, in this order, to one region's queue.
        ///
        /// Record an append to several regions as a separate operation for each region.
        case append([WriteIdentity], to: RegionID)
        /// An acknowledgement of everything up to a position.
        case acknowledge(RegionID, through: UInt64)
        /// A drain of at most `max` entries.
        case drain(RegionID, max: Int)
        /// A read of the statistics.
        case read(RegionID)
    }

    /// The responses that a queue can give to these calls.
    package enum Outcome: Hashable, Sendable {
        /// The result of an append: the first position, the number of accepted writes, and the indices of duplicate
        /// writes.
        case appended(first: UInt64, accepted: Int, duplicates: [Int])
        /// The number of entries that an acknowledgement removed, and the number that are still queued.
        case acknowledged(UInt64, remaining: UInt64)
        /// The drained entries, and the number that are still queued.
        case drained([Entry], remaining: UInt64)
        /// The first queued position, the next position to assign, and the number of queued entries.
        case statistics(head: UInt64, next: UInt64, entries: UInt64)
        /// `positionOutOfRange`, with the last assigned position.
        case outOfRange(last: UInt64)
    }

    /// An entry that a drain returned.
    package struct Entry: Hashable, Sendable {
        /// The position that the entry had in the queue.
        package var position: UInt64
        /// The identity of the entry's write.
        package var identity: WriteIdentity

        /// Creates an entry.
        package init(position: UInt64, identity: WriteIdentity) {
            self.position = position
            self.identity = identity
        }
    }

    /// The state of a queue, with everything that it ever contained.
    package struct State: Hashable, Sendable {
        /// The first queued position.
        package internal(set) var head: UInt64
        /// The position that the next entry gets.
        package internal(set) var next: UInt64
        /// The sequence of all appended writes, as its node in ``QueueSequences``.
        var sequence: Int
    }

    private let sequences = QueueSequences()

    /// Creates the model of empty queues.
    package init() {}

    /// The state of a queue that never had an entry.
    package var initial: State { State(head: 1, next: 1, sequence: QueueSequences.root) }

    /// Returns the region whose queue `call` operates on, since each queue is checked separately.
    package func partition(of call: Call) -> RegionID {
        switch call {
        case .append(_, let region), .acknowledge(let region, _), .drain(let region, _), .read(let region): region
        }
    }

    /// Returns the state after `call`; nil if a correct queue in `state` could not respond with `outcome`.
    package func step(_ state: State, _ call: Call, _ outcome: Outcome?) -> State? {
        switch call {
        case .append(let identities, _): append(identities, state, outcome)
        case .acknowledge(_, let position): acknowledge(position, state, outcome)
        case .drain(_, let most): drain(UInt64(max(0, most)), state, outcome)
        case .read: read(state, outcome)
        }
    }

    private func append(_ identities: [WriteIdentity], _ state: State, _ outcome: Outcome?) -> State? {
        if let outcome {
            // Check the cheap conditions before the tree lookup. They reject most concurrent appends, because their
            // first position is not the queue's next position.
            guard case .appended(state.next, let accepted, let duplicates) = outcome,
                accepted == identities.count - duplicates.count
            else { return nil }
        }
        let (sequence, found) = sequences.appending(identities, to: state.sequence)
        if case .appended(_, _, let duplicates) = outcome, duplicates != found { return nil }
        var after = state
        after.sequence = sequence
        after.next += UInt64(identities.count - found.count)
        return after
    }

    private func acknowledge(_ position: UInt64, _ state: State, _ outcome: Outcome?) -> State? {
        guard position < state.next else { return matches(outcome, .outOfRange(last: state.next - 1)) ? state : nil }
        var after = state
        after.head = max(state.head, position + 1)
        let expected = Outcome.acknowledged(after.head - state.head, remaining: after.entries)
        return matches(outcome, expected) ? after : nil
    }

    private func drain(_ most: UInt64, _ state: State, _ outcome: Outcome?) -> State? {
        let taken = min(most, state.entries)
        var after = state
        after.head += taken
        guard let outcome else { return after }
        guard case .drained(let entries, after.entries) = outcome, entries.count == Int(taken) else { return nil }
        for (entry, position) in zip(entries, state.head..<after.head) where entry.position != position { return nil }
        let isTheirs = sequences.holds(entries.map(\.identity), at: Int(state.head), in: state.sequence)
        return isTheirs ? after : nil
    }

    private func read(_ state: State, _ outcome: Outcome?) -> State? {
        let expected = Outcome.statistics(head: state.head, next: state.next, entries: state.entries)
        return matches(outcome, expected) ? state : nil
    }

    private func matches(_ outcome: Outcome?, _ expected: Outcome) -> Bool { outcome == nil || outcome == expected }

    /// Describes a state by its head position, its next position and its number of entries.
    package func describe(_ state: State) -> String {
        "head position \(state.head), next position \(state.next), \(state.entries) entries"
    }
}

extension QueueModel.State {
    /// How many entries are queued.
    package var entries: UInt64 { next - head }
}

extension QueueModel.Outcome {
    /// Creates the outcome of an append to one region.
    package init(_ receipt: AppendReceipt) {
        self = .appended(first: receipt.first, accepted: receipt.accepted, duplicates: receipt.duplicates)
    }

    /// Creates the outcome of an acknowledgement.
    package init(_ receipt: AcknowledgeReceipt) {
        self = .acknowledged(receipt.acknowledged, remaining: receipt.remaining)
    }

    /// Creates the outcome of a drain.
    package init(_ receipt: DrainReceipt) {
        let entries = receipt.entries.map { QueueModel.Entry(position: $0.position, identity: $0.write.identity) }
        self = .drained(entries, remaining: receipt.remaining)
    }

    /// Creates the outcome of a read.
    package init(_ statistics: QueueStatistics) {
        self = .statistics(head: statistics.headPosition, next: statistics.nextPosition, entries: statistics.entries)
    }

    /// Creates the outcome of a refusal; nil if the error says nothing about the queue.
    ///
    /// Leave a call with such an error out of the history.
    package init?(_ error: HoldfastError) {
        guard error.code == .positionOutOfRange, let last = error.position else { return nil }
        self = .outOfRange(last: last)
    }
}

extension QueueModel.Call: CustomStringConvertible {
    /// The call as text, with a long list of writes abbreviated to the first and the last.
    package var description: String {
        switch self {
        case .append(let identities, let region): "append \(format(identities)) to \(region)"
        case .acknowledge(let region, let position): "acknowledge \(region) through \(position)"
        case .drain(let region, let most): "drain \(region), at most \(most)"
        case .read(let region): "read \(region)"
        }
    }

    private func format(_ identities: [WriteIdentity]) -> String {
        shortened(identities.map { "\($0.origin)/\($0.incarnation)/\($0.sequence)" }, "writes")
    }
}

extension QueueModel.Outcome: CustomStringConvertible {
    /// The outcome as text, with a long list of entries abbreviated to the first and the last.
    package var description: String {
        switch self {
        case .appended(let first, let accepted, let duplicates):
            "\(accepted) from position \(first), duplicates \(duplicates)"
        case .acknowledged(let count, let remaining): "\(count) acknowledged, \(remaining) remain"
        case .drained(let entries, let remaining): "\(Self.format(entries)) drained, \(remaining) remain"
        case .statistics(let head, let next, let entries): "head \(head), next \(next), \(entries) entries"
        case .outOfRange(let last): "positionOutOfRange, the last is \(last)"
        }
    }

    private static func format(_ entries: [QueueModel.Entry]) -> String {
        let names = entries.map {
            "\($0.position)=\($0.identity.origin)/\($0.identity.incarnation)/\($0.identity.sequence)"
        }
        return shortened(names, "entries")
    }
}

/// Formats names as a list; more than four are abbreviated to their count, the noun `what`, and the first and last.
private func shortened(_ names: [String], _ what: String) -> String {
    guard names.count > 4 else { return "[\(names.joined(separator: ", "))]" }
    return "\(names.count) \(what) [\(names[0]) ... \(names[names.count - 1])]"
}
