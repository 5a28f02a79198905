package import RegionFailover
internal import ReplayFormat

// The store assigns identities to the writes of callers that have no log of their own.
//
// Receivers deduplicate by identity, so an identity must never be assigned twice, not even by a copy of the store. The
// origin consists of the store's UUID and a queue number, which is never reused. The last sequence is already in the
// table `seen`, so no separate counter is stored.

extension StoreTransaction {
    /// Returns a copy of the append in which the store has assigned an identity to each write.
    mutating func number(_ call: AppendCall) throws(HoldfastError) -> AppendCall {
        var queues: [QueueState] = []
        for region in call.regions { queues.append(try queue(region)) }
        return try AppendCall(
            try number(call.new, in: queues, at: call.enqueuedAt),
            to: call.regions,
            ifEpoch: call.ifEpoch,
            enqueuedAt: call.enqueuedAt,
            codec: core.codec,
            level: core.options.compressionLevel,
            waits: call.waits,
            behind: call.behind
        )
    }

    /// Assigns consecutive identities to `writes`, which none of `queues` has accepted before.
    mutating func number(
        _ writes: [NewWrite],
        in queues: [QueueState],
        at now: Timestamp
    ) throws(HoldfastError) -> [OutstandingWrite] {
        // A write has the same identity in every queue, so derive the origin from the oldest of the target queues.
        guard let oldest = queues.min(by: { $0.row.number < $1.row.number }) else {
            preconditionFailure("an append without a region was not refused")
        }
        let origin = oldest.ownOrigin ?? RegionID(stringLiteral: "\(storeID).\(oldest.row.number)")
        oldest.ownOrigin = origin
        var last = SeenRanges.Number(incarnation: 0, sequence: 0)
        for queue in queues { last = max(last, try seen(queue, origin).ranges.last ?? last) }
        if last.sequence > .max - UInt64(writes.count) {
            // The sequence would overflow, so start a new incarnation. This happens only if a caller has appended huge
            // sequence numbers under the store's own origin.
            guard last.incarnation < .max else { throw .noNumbers(oldest.region, origin) }
            last = SeenRanges.Number(incarnation: last.incarnation + 1, sequence: 0)
        }
        // The store cannot tell whether it was rolled back to a snapshot or a copy while it was closed, in which case
        // receivers have seen the next numbers already. So each opening starts at a number that is derived from the time.
        let start = oldest.numbersFrom ?? WriteIdentity.firstSequence(at: now)
        oldest.numbersFrom = start
        let first = WriteIdentity(
            origin: origin,
            incarnation: last.incarnation,
            sequence: max(last.sequence + 1, start)
        )
        return NewWrite.numbered(writes, from: first)
    }

    /// The highest sequence of `origin` that any queue has accepted in incarnation 0; 0 if there is none.
    package mutating func lastSequence(of origin: RegionID) throws(HoldfastError) -> UInt64 {
        var highest: UInt64 = 0
        for region in regions {
            guard let last = try seen(try queue(region), origin).ranges.last, last.incarnation == 0 else { continue }
            highest = max(highest, last.sequence)
        }
        return highest
    }
}

extension HoldfastError {
    fileprivate static func noNumbers(_ region: RegionID, _ origin: RegionID) -> Self {
        .full(
            region,
            limit: .sequence,
            "The store cannot assign a sequence number to a write for region '\(region)', because origin '\(origin)' "
                + "has already used the highest possible one. \(ErrorText.nothingQueued). Give new writes an identity "
                + "with another origin.",
            neverFits: true
        )
    }
}
