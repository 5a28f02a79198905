public import RegionFailover
public import ReplayFormat

/// Finds the outcomes of unanswered appends from the entries that the queues had in the end.
///
/// Otherwise a search must guess for hundreds of appends whether they took effect, and does not finish. These rules
/// never turn a good history into a bad one:
///
/// - A write stays in its queue until a client acknowledges or drains it, and that client has received it. So an append
///   whose writes are neither queued in the end nor were ever delivered has not taken effect, and no client can have
///   seen an effect of it. It is removed.
/// - A write that is found was appended by a call that named it. If only one call named it, that call took effect, and
///   its writes have the positions that were found. It gets that outcome, but no return time: it may have taken effect
///   at any moment after its invocation. That allows more orders than the true ones, and rejects no true one.
/// - Several calls may name a write, as retries do. If one of them was answered that it queued the write, the
///   unanswered ones can only be duplicates, which change nothing: they are removed. Otherwise any of them may have
///   queued it: they stay unknown, and the search decides.
///
/// If only a part of an append is found, or its positions have gaps, it gets an outcome that no queue gives. An append
/// is all or nothing, so the search then reports a bad history.
public struct UnknownAppends: Sendable {
    /// The positions of all entries that are queued in the end or were ever delivered, for each region that was read.
    public var found: [RegionID: [WriteIdentity: UInt64]]

    /// Creates a value that knows the found entries.
    ///
    /// - Parameter found: The positions of all entries that are queued after the last operation of the history, or that
    ///   were ever delivered, also by a drain. Every acknowledged entry must have been delivered. Leave out a region
    ///   with a drain of unknown outcome, because the drained entries are missing here. Appends to regions that are not
    ///   in `found` stay as they are.
    public init(found: [RegionID: [WriteIdentity: UInt64]]) { self.found = found }

    /// Adds outcomes to the unanswered appends of a history.
    ///
    /// - Parameter history: The operations, in any order.
    /// - Returns: The operations in the same order, without those that never took effect.
    public func resolve(_ history: [Operation<QueueModel.Call, QueueModel.Outcome>]) -> [Operation<
        QueueModel.Call, QueueModel.Outcome
    >] {
        let claims = Claims(history)
        return history.compactMap { operation in
            guard operation.outcome == nil, case .append(let identities, let region) = operation.call,
                let positions = found[region]
            else { return operation }
            switch fate(of: identities, positions, claims.of(region)) {
            case .never: return nil
            case .undecided: return operation
            case .outcome(let outcome):
                return Operation(
                    client: operation.client,
                    call: operation.call,
                    outcome: outcome,
                    invoked: operation.invoked,
                    returned: nil
                )
            }
        }
    }

    private enum Fate {
        case never
        case undecided
        case outcome(QueueModel.Outcome)
    }

    private func fate(
        of identities: [WriteIdentity],
        _ positions: [WriteIdentity: UInt64],
        _ claims: Claims.Region
    ) -> Fate {
        let isFound = identities.contains { positions[$0] != nil }
        guard isFound else { return .never }
        if identities.contains(where: { claims.calls[$0, default: 0] > 1 }) {
            return identities.allSatisfy(claims.queued.contains) ? .never : .undecided
        }
        var given: [UInt64] = []
        var duplicates: [Int] = []
        var known: Set<WriteIdentity> = []
        for (index, identity) in identities.enumerated() {
            if known.insert(identity).inserted, let position = positions[identity] {
                given.append(position)
            } else {
                // The call names the write twice, or the write was not found: then this outcome is impossible on
                // purpose.
                duplicates.append(index)
            }
        }
        let first = given.first ?? 0
        let isWhole = zip(given, first...).allSatisfy { $0 == $1 }
        return .outcome(.appended(first: first, accepted: isWhole ? given.count : 0, duplicates: duplicates))
    }
}

/// Which appends of a history named each write.
private struct Claims {
    struct Region {
        /// How many appends named a write.
        var calls: [WriteIdentity: Int] = [:]
        /// The writes that an append reported as queued.
        var queued: Set<WriteIdentity> = []
    }

    private var regions: [RegionID: Region] = [:]

    init(_ history: [Operation<QueueModel.Call, QueueModel.Outcome>]) {
        for operation in history {
            guard case .append(let identities, let name) = operation.call else { continue }
            var region = regions[name, default: Region()]
            for identity in Set(identities) { region.calls[identity, default: 0] += 1 }
            if case .appended(_, _, let duplicates) = operation.outcome {
                let repeated = Set(duplicates)
                for (index, identity) in identities.enumerated() where !repeated.contains(index) {
                    region.queued.insert(identity)
                }
            }
            regions[name] = region
        }
    }

    func of(_ region: RegionID) -> Region { regions[region] ?? Region() }
}
