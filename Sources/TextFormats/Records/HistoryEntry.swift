package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// An entry of the deployment's history: a failover event, an operator's removal of queued entries, or a restore.
package enum HistoryEntry: Sendable, JSONValue {
    /// A failover event; `cause` records who requested a change of primary, and why.
    ///
    /// `cause` is nil for other events, and for a change that was made by a library call or by an earlier release.
    case event(number: UInt64, FailoverEvent, cause: LeadCause?)
    case removal(Removal)
    case restore(RestoreRecord)

    package var region: RegionID? {
        switch self {
        case .event(_, let event, _): event.region
        case .removal(let removal): removal.intent.region
        case .restore: nil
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
        case .restore(let restore):
            let members: JSONFields = [
                "event": restore.name, "atMs": restore.at, "epoch": restore.epoch,
                "mode": restore.isReplicated ? "replicated" : "local", "sourceUUID": restore.source.description,
                "sourceEpoch": restore.sourceEpoch, "sourceAtMs": restore.sourceTime,
            ]
            return members.json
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
        // Removals and restores have no numbers of their own. Each precedes the event whose number it has recorded.
        let restores = kept.restores.map { (next: $0.nextEvent, at: $0.at, entry: HistoryEntry.restore($0)) }
        let removals = kept.removals.map { (next: $0.nextEvent, at: $0.at, entry: HistoryEntry.removal($0)) }
        var others = (removals + restores).sorted { ($0.next, $0.at) < ($1.next, $1.at) }[...]
        var entries: [HistoryEntry] = []
        for (number, event) in try longHistory() {
            while let other = others.first, other.next <= number { entries.append(others.removeFirst().entry) }
            entries.append(.event(number: number, event, cause: event.lead.flatMap { kept.causes.byEpoch[$0.epoch] }))
        }
        return entries + others.map(\.entry)
    }
}
