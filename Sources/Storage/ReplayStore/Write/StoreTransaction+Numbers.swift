private import HoldfastBytes
private import HoldfastPlatform
package import RegionFailover
internal import ReplayFormat

// The store assigns identities to the writes of callers that have no log of their own.
//
// `AssignedOrigin` explains why none is assigned twice. The last sequence is already in the table `seen`, so no separate
// counter is stored.

extension StoreTransaction {
    /// Returns the append itself if its writes have identities, and otherwise a copy with newly assigned ones.
    mutating func withIdentities(_ call: AppendCall) throws(HoldfastError) -> AppendCall {
        guard case .new(let new) = call.content else { return call }
        var queues: [QueueState] = []
        for region in call.regions { queues.append(try queue(region)) }
        return try AppendCall(
            .known(NewWrite.numbered(new, from: try firstIdentity(for: new.count, in: queues, at: call.enqueuedAt))),
            to: call.regions,
            ifEpoch: call.ifEpoch,
            enqueuedAt: call.enqueuedAt,
            codec: core.codec,
            level: core.options.compressionLevel,
            waits: call.waitsForCapacity,
            turn: call.turn
        )
    }

    /// The first of `count` consecutive identities, which none of `queues` has accepted before.
    mutating func firstIdentity(for count: Int, in queues: [QueueState], at now: Timestamp) throws(HoldfastError)
        -> WriteIdentity
    {
        // A write has the same identity in every queue, so derive the origin from the oldest of the target queues.
        guard let oldest = queues.min(by: { $0.row.number < $1.row.number }) else {
            preconditionFailure("an append without a region was not refused")
        }
        let origin =
            if let known = oldest.ownOrigin { known } else {
                AssignedOrigin.queue.origin(in: try copyID(), oldest.row.number)
            }
        oldest.ownOrigin = origin
        let last = try lastNumber(of: origin, in: queues, before: count)
        // The store cannot tell whether it was rolled back to a snapshot or a copy while it was closed, in which case
        // receivers have seen the next numbers already. So each opening starts at a number that is derived from the
        // time.
        let start = oldest.ownSequenceMin ?? WriteIdentity.firstSequence(at: now)
        oldest.ownSequenceMin = start
        return WriteIdentity(origin: origin, incarnation: last.incarnation, sequence: max(last.sequence + 1, start))
    }

    /// The store's UUID, changed so that it differs between copies of the store.
    private func copyID() throws(HoldfastError) -> StoreID {
        let birth = try system { () throws(SystemError) in try FileSystem.birth(of: core.space.files.directory) }
        let bytes = [UInt8](bigEndian: birth.inode) + [UInt8](bigEndian: birth.nanoseconds)
        return StoreID(high: storeID.high, low: storeID.low ^ XXH3.hash64(bytes.span))
    }

    /// The first of `count` consecutive identities for writes that an application has committed to a replicated log.
    ///
    /// It depends only on the replicated state and on the arguments, so it is the same on all replicas. `queues` must
    /// be sorted by their numbers.
    mutating func committedIdentity(
        for count: Int,
        in queues: [QueueState],
        at time: Timestamp,
        numbering: Numbering?
    ) throws(HoldfastError) -> WriteIdentity {
        let origin = committedOrigin(of: queues, nonce: numbering?.nonce)
        let last = try lastNumber(of: origin, in: queues, before: count)
        // Without a nonce, an origin recurs in a cluster that was created again, and for a region that was added again
        // after a rollback. Receivers may know its earlier numbers, so the first one is derived from the time.
        let next = last.sequence > 0 ? last.sequence + 1 : max(1, WriteIdentity.firstSequence(at: time))
        let sequence = max(next, numbering?.sequenceMin ?? 0)
        return WriteIdentity(origin: origin, incarnation: last.incarnation, sequence: sequence)
    }

    /// The origin of the committed writes for exactly these queues.
    ///
    /// Each set of queues has its own origin, so that no region sees gaps for the writes that only others receive.
    private func committedOrigin(of queues: [QueueState], nonce: UInt64?) -> RegionID {
        let numbers = queues.lazy.map(\.row.number)
        if let cached = queues[0].committedOrigin, cached.nonce == nonce, cached.queues.elementsEqual(numbers) {
            return cached.origin
        }
        var bytes: [UInt8] = []
        for queue in queues {
            bytes.append(bigEndian: queue.row.number)
            bytes.append(bigEndian: queue.row.startPosition)
        }
        if let nonce { bytes.append(bigEndian: nonce) }
        let origin = AssignedOrigin.committed.origin(in: storeID, XXH3.hash64(bytes.span))
        queues[0].committedOrigin = (Array(numbers), nonce, origin)
        return origin
    }

    /// A number of `origin` after which `count` sequences are unused in all of `queues`.
    private mutating func lastNumber(
        of origin: RegionID,
        in queues: [QueueState],
        before count: Int
    ) throws(HoldfastError) -> SeenRanges.Number {
        var last = SeenRanges.Number(incarnation: 0, sequence: 0)
        for queue in queues { last = max(last, try deduplicationState(of: queue, origin: origin).ranges.last ?? last) }
        guard last.sequence > .max - UInt64(count) else { return last }
        // The sequence would overflow, so start a new incarnation. This happens only if a caller has appended huge
        // sequence numbers under the store's own origin.
        guard last.incarnation < .max else { throw .sequencesExhausted(in: queues[0].region, origin: origin) }
        return SeenRanges.Number(incarnation: last.incarnation + 1, sequence: 0)
    }

    /// The highest sequence of `origin` that any queue has accepted in incarnation 0; 0 if there is none.
    package mutating func lastSequence(of origin: RegionID) throws(HoldfastError) -> UInt64 {
        var highest: UInt64 = 0
        for region in regions {
            guard let last = try deduplicationState(of: try queue(region), origin: origin).ranges.last,
                last.incarnation == 0
            else { continue }
            highest = max(highest, last.sequence)
        }
        return highest
    }
}

extension HoldfastError {
    fileprivate static func sequencesExhausted(in region: RegionID, origin: RegionID) -> Self {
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
