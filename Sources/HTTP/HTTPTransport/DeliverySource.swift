package import HoldfastCore

/// What a delivery says about the queue that sends it.
package struct DeliverySource: Sendable {
    private let path: DeliveryPath?
    private let region: RegionID?

    /// `region`: The field `region` of the delivered entries, which remains if a proxy or ssh has dropped the `path`.
    package init(path: DeliveryPath?, region: RegionID?) {
        self.path = path
        self.region = region
    }

    /// Whether a write that the queue of `target` has ignored as a duplicate has come back to where it began.
    ///
    /// A duplicate usually means that the sender has repeated a batch. But a write that this store has numbered was
    /// here before the sender had it, so the sender may have the last copy, and must not delete it as delivered.
    ///
    /// `queues`: The numbers of all queues of the receiving store.
    package func returnsWrite(of origin: RegionID, to target: RegionID, in store: StoreID, queues: [RegionID: UInt32])
        -> Bool
    {
        // The origin of a moved write names the store that it has left, and not the one that first queued it. And only
        // the first half of the UUID is the same in all origins of a store.
        guard let kind = AssignedOrigin(of: origin), kind != .requeued,
            origin.rawValue.hasPrefix(store.description.prefix(18))
        else { return false }
        // One queue can forward to another of the same store, and repeat a batch like any sender. That is a return only
        // if the origin shows that the write was first appended to the target.
        let isFromOtherQueue =
            path.map { $0.description.hasPrefix("\(store)/") } ?? region.map { $0 != target && queues[$0] != nil }
        guard isFromOtherQueue == true else { return true }
        return kind == .queue && queues[target].map { origin.rawValue.hasSuffix(".\($0)") } == true
    }

    /// Explains the refusal of returned writes, and the way out.
    package static func returnText(_ target: RegionID) -> String {
        "These writes began in this store, and its queue of '\(target)' ignores them as duplicates, so the sender may "
            + "have the last copy. Any other writes were queued. Deliver them elsewhere or, to return them from another "
            + "queue, use 'holdfast move' or 'holdfast append' with --as-new."
    }
}
