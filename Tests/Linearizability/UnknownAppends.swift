package import RegionFailover
package import ReplayFormat

/// Infers the outcomes of appends that got no response from the final contents of the queues.
///
/// Without this step, the search would have to guess whether each of hundreds of appends took effect, and would not
/// finish. The following rules never make a linearizable history non-linearizable:
///
/// - A write stays in its queue until a client acknowledges or drains it, and that client has received it. If an
///   append's writes are neither queued at the end nor were ever delivered, it did not take effect, and no client can
///   have observed it. It is removed from the history.
/// - A write that is found must have been queued by a call that contained it. If there is only one such call, it took
///   effect, with the positions that were found. It is given that outcome but no return time, because it may have taken
///   effect at any moment after its invocation. This admits extra orders, but excludes no valid one.
/// - Several calls may contain the same write, as retries do. If one of them reported that it queued the write, the
///   calls without a response can only be duplicates, which change nothing, so they are removed. Otherwise, any of them
///   may have queued it, so their outcomes remain unknown and the search decides.
///
/// Appends are atomic. If only part of an append is found, or if its positions have gaps, it is given an impossible
/// outcome, so that the search reports a violation.
package struct UnknownAppends: Sendable {
    /// For each region, the position of every write that was delivered or is still queued at the end of the history.
    package var found: [RegionID: [WriteIdentity: UInt64]]

    /// Creates a resolver from the entries that were observed.
    ///
    /// - Parameter found: The positions of all entries that are queued after the last operation of the history, or that
    ///   were ever delivered or drained. Every acknowledged entry must have been delivered. Omit a region that has a
    ///   drain of unknown outcome, because the drained entries would be missing. Appends to regions that are not in
    ///   `found` are left unchanged.
    package init(found: [RegionID: [WriteIdentity: UInt64]]) { self.found = found }

    /// Fills in the outcomes of the appends that got no response.
    ///
    /// - Parameter history: The operations, in any order.
    /// - Returns: The operations in the same order, without those that never took effect.
    package func resolve(_ history: [Operation<QueueModel.Call, QueueModel.Outcome>]) -> [Operation<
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
                // Either the append contains this write twice, or the write was never observed. The latter means that
                // the append was not atomic. Calling the write a duplicate then gives an outcome that no correct store
                // could return, so the linearizability check fails, as it should.
                duplicates.append(index)
            }
        }
        let first = given.first ?? 0
        let isWhole = zip(given, first...).allSatisfy { $0 == $1 }
        return .outcome(.appended(first: first, accepted: isWhole ? given.count : 0, duplicates: duplicates))
    }
}

/// An index of how many appends contained each write, and of which writes were reported as queued.
private struct Claims {
    struct Region {
        /// The number of appends that contained each write.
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
