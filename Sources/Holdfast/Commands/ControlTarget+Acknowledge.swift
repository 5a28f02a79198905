package import RegionFailover
package import ReplayFormat
package import ReplayStore
internal import Zstd

// A client acknowledges a position some time after it has read it. If the region was removed and added again meanwhile,
// or the store was rolled back, that position can hold a write that nobody has read.

extension ControlTarget {
    /// Removes the entries up to `position`, unless they are not those that the client has read, or may not be.
    ///
    /// `last`: The identity of the write that the client read at that position; nil if the client does not say.
    /// `batch`: The batch that the client has read, which names its queue.
    package func acknowledge(
        _ region: RegionID,
        through position: UInt64,
        last: WriteIdentity?,
        of batch: SentBatch? = nil,
        ifEpoch: UInt64?
    ) async throws(HoldfastError) -> FailoverOutcome {
        let (store, isReplica) = (store, isReplica)
        func checkedRow() async throws(HoldfastError) -> RegionRow? {
            try await store.read { (view) throws(HoldfastError) in
                guard let row = try view.regionRow(region), position < row.nextPosition else { return nil }
                guard position >= row.headPosition else { return row }
                if let last {
                    try view.check(last, at: position, of: region, row, store.codec)
                } else if row.counters.acknowledged == 0 {
                    try view.checkWasRead(position, of: region, row, store.sent)
                }
                return row
            }
        }
        let needsCheck = last != nil || batch == nil
        var row = needsCheck ? try await checkedRow() : nil
        if needsCheck, row == nil, isReplica, machine != nil {
            // The client may have read the entry from a replica that is ahead of this one.
            _ = try await newest()
            row = try await checkedRow()
        }
        // The queue's number makes the command fail if the queue is replaced after the check.
        let batch = batch ?? row.map { SentBatch(queue: $0.number, entries: 0, goneBefore: 0) }
        return try await perform(.acknowledge(region, through: position, batch: batch, ifEpoch: ifEpoch), adding: [])
    }
}

extension StoreView {
    fileprivate func check(
        _ last: WriteIdentity,
        at position: UInt64,
        of region: RegionID,
        _ row: RegionRow,
        _ codec: FrameCodec
    ) throws(HoldfastError) {
        if let held = try heldEntry(at: position, of: row, codec) {
            guard held.write.identity != last else { return }
        } else {
            // An operator may have removed that entry since the read, but the queue then remembers its identity.
            guard try fate(of: last, row) == .neverQueued else { return }
        }
        throw HoldfastError(
            code: .staleToken,
            message: "Position \(position) of region '\(region)' holds another write than \(last.text). The region "
                + "was removed and added again, or the store was rolled back. Nothing was acknowledged: read the "
                + "queue again.",
            region: region
        )
    }

    /// Throws if an earlier queue of the region had this position, and nobody is known to have read it from this one.
    fileprivate func checkWasRead(_ position: UInt64, of region: RegionID, _ row: RegionRow, _ sent: SentPositions)
        throws(HoldfastError)
    {
        var (current, earlier) = sent.read(from: row.number, of: region)
        guard position > current else { return }
        let prefix = Key.region(region) + [0]
        try scan(.lost, from: prefix) { (key, _) throws(HoldfastError) in
            guard key.starts(with: prefix), let place = try? LostKey(decoding: key.span), place.queue < row.number
            else { return false }
            earlier = max(earlier, place.last)
            return earlier < position
        }
        guard position <= earlier else { return }
        throw HoldfastError(
            code: .staleToken,
            message: "Region '\(region)' was removed and added again, so position \(position) may refer to its earlier "
                + "queue. Nothing was acknowledged. Read the queue again with GET /batches, or also give the identity "
                + "of the last write that the region has received.",
            region: region
        )
    }
}

extension WriteIdentity {
    /// The identity in the form `ORIGIN/INCARNATION/SEQUENCE`.
    package var text: String { "\(origin)/\(incarnation)/\(sequence)" }

    /// Parses the form of ``text``; nil for any other text.
    package init?(text: String) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 3, let origin = RegionID(utf8: Array(parts[0].utf8)), let incarnation = UInt64(parts[1]),
            let sequence = UInt64(parts[2])
        else { return nil }
        self.init(origin: origin, incarnation: incarnation, sequence: sequence)
    }
}
