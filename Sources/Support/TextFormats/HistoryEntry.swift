package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// An event of the history, with the cause of a change of the primary.
package struct HistoryEntry: Sendable, JSONValue {
    package let number: UInt64
    package let event: FailoverEvent
    /// Nil for other events, and for a change by a call of the library or by an earlier release.
    package let cause: LeadCause?

    /// The entry in the format of `holdfast history` and `GET /history`.
    package var json: JSON {
        guard let cause, let members = Members(json: event.json) else { return event.json }
        let more: Members = ["by": cause.caller, "reason": cause.reason.isEmpty ? nil : cause.reason]
        return .object(members.all + more.all)
    }
}

extension StoreView {
    /// The history, oldest first.
    package func historyEntries() throws(HoldfastError) -> [HistoryEntry] {
        let causes = keptChanges().causes.byEpoch
        return try longHistory().map { number, event in
            HistoryEntry(number: number, event: event, cause: event.lead.flatMap { causes[$0.epoch] })
        }
    }
}
