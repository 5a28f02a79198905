package import HoldfastCore

// A duplicate usually means that a sender has repeated a batch. But a write that this store has numbered was here before
// the sender had it, so the sender may have the last copy, and must not delete it as delivered.

extension StoreView {
    /// Whether one of the origins was assigned by this store, by one from which it was restored, or by a move into it.
    package func hasAssigned(anyOf origins: Set<RegionID>) -> Bool {
        let kept = retainedChanges()
        // Only the first half of the UUID is the same in all origins of a store.
        let prefixes = ([superblock.store] + kept.restores.map(\.source)).map { $0.description.prefix(18) }
        return origins.contains { origin in
            guard let kind = AssignedOrigin(of: origin) else { return false }
            guard kind == .requeued else { return prefixes.contains { origin.rawValue.hasPrefix($0) } }
            // Such an origin names the queue that the writes have left, as the receipt of their move does.
            let source = origin.rawValue.replacing(".m", with: "/") + " as new"
            return kept.moves.contains { $0.sourceQueue == source }
        }
    }
}

extension DeliveryPath {
    /// Explains the refusal of returned writes, and the ways out.
    package static func returnText(_ target: RegionID) -> String {
        "These writes began in this store, and its queue of '\(target)' ignores them as duplicates, so the sender may "
            + "have the last copy. Any other writes were queued. If '\(target)' has received them or they are still "
            + "queued for it, remove them from the sender. Otherwise, make sure that it has no newer writes of their "
            + "keys, and move or append them with --as-new --force."
    }
}
