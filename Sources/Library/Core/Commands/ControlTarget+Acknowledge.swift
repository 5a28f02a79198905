internal import HoldfastZstd
package import RegionFailover
package import ReplayFormat
package import ReplayStore

// A client acknowledges a position some time after it has read it. If the store was rolled back meanwhile, that
// position can hold a write that nobody has read.

extension ControlTarget {
    /// Removes the entries up to `position`, unless they are not those that the client has read.
    ///
    /// `last`: The identity of the write that the client read at that position; nil if the client does not say.
    /// `batch`: The batch that the client has read, which names its queue.
    /// `puts`: The maximum sizes of the dead letters that the batch's held-back entries become.
    package func acknowledge(
        _ region: RegionID,
        through position: UInt64,
        last: WriteIdentity?,
        of batch: SentBatch? = nil,
        adding puts: [Int] = [],
        ifEpoch: UInt64?
    ) async throws(HoldfastError) -> FailoverOutcome {
        var batch = batch
        if let last {
            var row = try await checkedRow(of: region, holding: last, at: position)
            if row == nil, isReplica, machine != nil {
                // The client may have read the entry from a replica that is ahead of this one.
                _ = try await linearizableMachine()
                row = try await checkedRow(of: region, holding: last, at: position)
            }
            // The queue's number makes the command fail if the queue is replaced after the check.
            batch = batch ?? row.map { SentBatch(queue: $0.number, entries: 0, goneBefore: 0) }
        }
        return try await perform(.acknowledge(region, through: position, batch: batch, ifEpoch: ifEpoch), adding: puts)
    }

    /// Throws if `position` holds another write than `last`; returns nil if the queue has no such position yet.
    private func checkedRow(of region: RegionID, holding last: WriteIdentity, at position: UInt64)
        async throws(HoldfastError) -> RegionRow?
    {
        try await store.read { [codec = store.codec] (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region), position < row.nextPosition else { return nil }
            if position >= row.headPosition { try view.check(last, at: position, of: region, row, codec) }
            return row
        }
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
            message: "Position \(position) of region '\(region)' holds another write than \(last.text). The store "
                + "may have been rolled back or restored. Nothing was acknowledged: read the queue again.",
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
