import RegionFailover
import ReplayFormat

// The fast path for concurrent appends of one write each, which share a frame. Each remains an append of its own.

extension StoreTransaction {
    /// Queues the next single-write calls for the same regions, and adds their outcomes; false if there is none.
    ///
    /// The first of them is the first call without an outcome. It stops when the frame is full or when a call might be
    /// rejected. The results are the same as those of ``append(_:toWAL:)``, at a fraction of the cost.
    mutating func appendSingles(_ calls: [AppendCall], outcomes: inout [GroupCommit.Outcome]) throws(HoldfastError)
        -> Bool
    {
        let start = outcomes.count
        guard core.running.hasRoomForAll, calls[start].takesFastPath else { return false }
        let regions = calls[start].regions
        let others = regions.count == 1 ? [] : regions.dropFirst().compactMap { core.queue(of: $0) }
        guard let queue = core.queue(of: regions[0]), others.count == regions.count - 1 else { return false }
        // A frame for several queues must not contain the writes of only some of them.
        if !others.isEmpty { for each in [queue] + others { try flushSingleWrites(of: each) } }

        let first = queue.row.nextPosition + UInt64(queue.singles.count)
        let (count, bytes) = bufferSingles(calls, from: start, in: queue, others)
        guard count > 0 else { return false }
        queue.tally.accept(count, bytes: bytes)
        markDirty(queue)
        guard !others.isEmpty else {
            for offset in 0..<UInt64(count) { outcomes.append(.single(position: first + offset, transaction: number)) }
            return true
        }
        let firsts = [first] + others.map(\.row.nextPosition)
        for other in others { other.tally.accept(count, bytes: bytes) }
        try flushSingleWrites(of: queue, alsoTo: others)
        for offset in 0..<UInt64(count) {
            outcomes.append(.shared(firsts: firsts, offset: offset, transaction: number))
        }
        return true
    }

    /// Accepts the writes' identities in all the queues, and adds the writes to the buffer of the first one.
    private mutating func bufferSingles(
        _ calls: [AppendCall],
        from start: Int,
        in queue: QueueState,
        _ others: [QueueState]
    ) -> (count: Int, bytes: Int) {
        // Move the writes into a local variable to avoid Swift's exclusivity check on every access.
        var singles = SingleWriteBuffer()
        swap(&singles, &queue.singles)
        defer { swap(&singles, &queue.singles) }
        var (count, bytes) = (0, 0)
        var nextIdentity: WriteIdentity?
        writes: for index in start..<calls.count {
            let call = calls[index]
            guard call.takesFastPath, index == start || call.regions == calls[start].regions,
                call.ifEpoch == nil || call.ifEpoch == core.epoch, singles.hasRoom(for: call.writes.rawBytes)
            else { break }
            let write: OutstandingWrite
            switch call.content {
            case .frames: break writes
            case .single(let single): write = single[0]
            case .new(let new):
                if nextIdentity == nil {
                    // One more than the calls can need, so that the increment cannot overflow.
                    let most = calls.count - index + 1
                    nextIdentity = try? firstIdentity(for: most, in: [queue] + others, at: call.enqueuedAt)
                }
                guard let identity = nextIdentity else { break writes }
                write = new[0].numbered(identity)
                nextIdentity?.sequence += 1
            }
            guard others.allSatisfy({ $0.isKnownToLack(write) }), queue.accept(write) else { break }
            for other in others { _ = other.accept(write) }
            singles.add(write, enqueuedAt: call.enqueuedAt)
            count += 1
            bytes += call.writes.rawBytes
        }
        recordFingerprints(of: singles.writes.suffix(count), in: queue)
        for other in others { recordFingerprints(of: singles.writes.suffix(count), in: other) }
        return (count, bytes)
    }

    /// Records the fingerprints of those accepted writes that are at an end of their range.
    private func recordFingerprints(of writes: ArraySlice<OutstandingWrite>, in queue: QueueState) {
        for index in writes.indices {
            guard let seen = queue.seen(of: writes[index].origin), seen.needsFingerprints else { continue }
            let number = SeenRanges.Number(incarnation: writes[index].incarnation, sequence: writes[index].sequence)
            seen.ranges.setFingerprint(of: number, writes[index].fingerprint)
        }
    }
}

// The state of an origin that is not loaded yet is left to the general path.
extension QueueState {
    fileprivate func isKnownToLack(_ write: borrowing OutstandingWrite) -> Bool {
        let ranges = seen(of: write.origin)
        return ranges?.ranges.isNew(incarnation: write.incarnation, first: write.sequence, last: write.sequence) == true
    }

    fileprivate func accept(_ write: borrowing OutstandingWrite) -> Bool {
        seen(of: write.origin)?.ranges.accept(incarnation: write.incarnation, sequence: write.sequence) == true
    }
}
