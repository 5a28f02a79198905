package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// An entry of the deployment's history: a failover event, or an operator's removal of queued entries.
package enum HistoryEntry: Sendable, JSONValue {
    /// A failover event; `cause` records who requested a change of primary, and why.
    ///
    /// `cause` is nil for other events, and for a change that was made by a library call or by an earlier release.
    case event(number: UInt64, FailoverEvent, cause: LeadCause?)
    case removal(Removal)

    package var region: RegionID? {
        switch self {
        case .event(_, let event, _): event.region
        case .removal(let removal): removal.intent.region
        }
    }

    /// The entry in the format of `holdfast history` and `GET /history`.
    package var json: JSON {
        switch self {
        case .event(_, let event, let cause):
            guard let cause, let members = JSONFields(json: event.json) else { return event.json }
            return .object(members.all + cause.members.all)
        case .removal(let removal):
            let intent = removal.intent
            let members: JSONFields = [
                "event": removal.name, "region": intent.region, "atMs": removal.at, "entries": removal.entries,
                "first": intent.positions.lowerBound, "last": intent.positions.upperBound,
                "target": intent.target.isEmpty ? nil : intent.target,
            ]
            return .object(members.all + intent.cause.members.all)
        }
    }
}

extension Removal {
    /// The event name under which the history lists this removal.
    package var name: String {
        switch intent.action {
        case .drop: "dropped"
        case .park: "parked"
        case .move: "moved"
        }
    }
}

extension LeadCause {
    fileprivate var members: JSONFields { ["by": caller, "reason": reason.isEmpty ? nil : reason] }
}

extension StoreView {
    /// The history, oldest first.
    package func historyEntries() throws(HoldfastError) -> [HistoryEntry] {
        let kept = retainedChanges()
        var (entries, removals) = ([HistoryEntry](), kept.removals[...])
        for (number, event) in try longHistory() {
            while let removal = removals.first, removal.nextEvent <= number {
                entries.append(.removal(removals.removeFirst()))
            }
            entries.append(.event(number: number, event, cause: event.lead.flatMap { kept.causes.byEpoch[$0.epoch] }))
        }
        return entries + removals.map(HistoryEntry.removal)
    }
}
