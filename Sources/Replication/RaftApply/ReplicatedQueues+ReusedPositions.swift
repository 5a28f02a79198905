internal import Holdfast
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Until the log has `continuedPositionsVersion`, a region that is added again starts at position 1, because members of
// earlier releases must reach the same state. An acknowledgement that names only a position can then mean either queue.

extension ReplicatedQueues {
    /// Throws `staleToken` if this member has handed out `position` from a removed queue, and not from the current one.
    ///
    /// Without that evidence the acknowledgement counts as timely, because a client can also read the store's files, or
    /// another member.
    func checkNotFromRemovedQueue(_ position: UInt64, of region: RegionID) async throws(HoldfastError) {
        try replica.checkDisk()
        // This member may not have applied the removal yet.
        if commandVersion < FailoverCommand.continuedPositionsVersion { try await replica.wait(for: .linearizable) }
        let store = store
        // The read fails if a snapshot or a compaction has just replaced the store, whose successor has no evidence.
        let isLate = try? await store.read { (view) throws(HoldfastError) in
            try view.wasReadOnlyFromRemovedQueue(position, of: region, store.sent)
        }
        guard isLate == true else { return }
        throw HoldfastError(
            code: .staleToken,
            message:
                "Region '\(region)' was removed and added again, and position \(position) was read from its earlier "
                + "queue. Nothing was acknowledged. Read a new batch from this replica, or also give the identity of "
                + "the last write that the region has received.",
            region: region
        )
    }
}

extension StoreView {
    fileprivate func wasReadOnlyFromRemovedQueue(_ position: UInt64, of region: RegionID, _ sent: SentPositions)
        throws(HoldfastError) -> Bool
    {
        guard let row = try regionRow(region), row.counters.acknowledged == 0,
            (row.headPosition..<row.nextPosition).contains(position), sent.lastRead(from: row.number) < position
        else { return false }
        // The table `lost` has the positions that were still unacknowledged when their queue was removed.
        let prefix = Key.region(region) + [0]
        var wasRead = false
        try scan(.lost, from: prefix) { (key, _) throws(HoldfastError) in
            guard key.starts(with: prefix), let lost = try? LostKey(decoding: key.span), lost.queue < row.number
            else { return false }
            wasRead = (lost.first...lost.last).contains(position) && sent.lastRead(from: lost.queue) >= position
            return !wasRead
        }
        return wasRead
    }
}
