private import HoldfastBytes
internal import RegionFailover
import ReplayFormat

// A write with an identity that was accepted before is either a retry or a different write that reuses the identity by
// mistake. Comparing it with the undelivered original distinguishes the two. The search changes nothing, so the call
// can still be rejected.

extension StoreTransaction {
    /// Searches the queue and its dead letters for the originals of the suspected duplicates in `writes`.
    ///
    /// If the original is damaged, it is not found, and the write counts as a duplicate on the basis of its identity
    /// alone.
    func findOriginals(of writes: inout SuspectedDuplicates, in queue: QueueState) throws(HoldfastError) {
        for (offset, write) in queue.singles.writes.enumerated() where !writes.isDone {
            writes.compare(with: write, at: queue.row.nextPosition + UInt64(offset), isDeadLetter: false)
        }
        try searchFromLastMatch(for: &writes, in: queue)
        if !writes.isDone, prefersBinarySearch(in: queue) { try binarySearch(for: &writes, in: queue) }
        if !writes.isDone {
            try indexNewBlocks(of: queue)
            for positions in queue.undelivered.blocks.candidatePositions(of: writes.unmatchedIdentities)
            where !writes.isDone {
                guard positions.upperBound >= queue.row.headPosition else { continue }
                if let block = try block(at: positions.lowerBound, of: queue) { search(at: block, for: &writes, queue) }
            }
        }
        guard queue.row.counters.dead > 0 else {
            queue.undelivered.letters = IdentityIndex()
            return
        }
        if !writes.isDone { try findDeadLetters(&writes, of: queue) }
    }

    // MARK: The queue

    /// Searches forwards from the position of the last original that was found, until a block contains no original.
    ///
    /// If a caller retries its writes in their original order, each block is read only once.
    private func searchFromLastMatch(for writes: inout SuspectedDuplicates, in queue: QueueState) throws(HoldfastError)
    {
        var position = max(queue.undelivered.expected, queue.row.headPosition)
        while !writes.isDone, position < queue.row.nextPosition, let block = try block(at: position, of: queue),
            search(at: block, for: &writes, queue)
        {
            position = block.positions.upperBound + 1
        }
    }

    /// Compares the suspected duplicates with a block's entries, and returns whether the block had any original.
    @discardableResult
    private func search(at block: UndeliveredWrites.Block, for writes: inout SuspectedDuplicates, _ queue: QueueState)
        -> Bool
    {
        guard let last = writes.compare(with: block, from: queue.row.headPosition) else { return false }
        queue.undelivered.expected = last + 1
        return true
    }

    /// Whether so many queued entries are unindexed that a binary search should be tried before indexing them.
    private func prefersBinarySearch(in queue: QueueState) -> Bool {
        let known = max(queue.row.headPosition, min(queue.undelivered.blocks.next, queue.row.nextPosition))
        return queue.row.nextPosition - known > queue.undelivered.readEntriesMax
    }

    /// Finds the originals of suspected duplicates by binary search, which works if sequences rise with the positions.
    ///
    /// It gives up at the first miss, or after 16 searches. An original may still be queued out of order, so the caller
    /// then looks up the remaining writes in the index of the whole queue.
    private func binarySearch(for writes: inout SuspectedDuplicates, in queue: QueueState) throws(HoldfastError) {
        for _ in 0..<Self.searchesMax {
            guard let identity = writes.firstUnmatched else { return }
            try search(for: identity, &writes, in: queue)
            guard writes.firstUnmatched != identity else { return }
            try searchFromLastMatch(for: &writes, in: queue)
        }
    }

    private static var searchesMax: Int { 16 }

    private func search(
        for identity: WriteIdentity,
        _ writes: inout SuspectedDuplicates,
        in queue: QueueState
    ) throws(HoldfastError) {
        let number = SeenRanges.Number(incarnation: identity.incarnation, sequence: identity.sequence)
        var (start, end) = (queue.row.headPosition, queue.row.nextPosition)
        while start < end {
            let middle = start + (end - start) / 2
            guard let block = try block(at: middle, of: queue), block.positions.contains(middle),
                let numbers = block.numbers(of: identity.origin)
            else { return }
            if number < numbers.lowerBound {
                end = block.positions.lowerBound
            } else if number > numbers.upperBound {
                start = block.positions.upperBound + 1
            } else {
                start = block.positions.lowerBound
                break
            }
        }
        try search(around: start, for: &writes, queue)
    }

    /// Searches a few blocks before and after a position, since concurrent calls can be queued out of order.
    private func search(
        around position: UInt64,
        for writes: inout SuspectedDuplicates,
        _ queue: QueueState
    ) throws(HoldfastError) {
        var (first, next) = (position, position)
        for _ in 0..<Self.neighboursMax where !writes.isDone {
            if first > queue.row.headPosition, let block = try block(at: first - 1, of: queue) {
                search(at: block, for: &writes, queue)
                first = block.positions.lowerBound
            }
            if next < queue.row.nextPosition, let block = try block(at: next, of: queue) {
                search(at: block, for: &writes, queue)
                next = block.positions.upperBound + 1
            }
        }
    }

    private static var neighboursMax: Int { 4 }

    /// Extends the queue's identity index to cover the blocks that were appended since it was last updated.
    private func indexNewBlocks(of queue: QueueState) throws(HoldfastError) {
        let row = queue.row
        let waiting = queue.undelivered
        guard waiting.blocks.next < row.nextPosition else { return }
        waiting.blocks.trim(before: row.headPosition)
        var next = max(waiting.blocks.next, row.headPosition)
        // Small blocks may have been merged, so the block with the first unindexed entry can begin before `next`.
        let start = waiting.blocks.next == 0 ? 0 : try block(at: next, of: queue)?.positions.lowerBound ?? next
        try forEachBlock(of: row.number, from: start) { (stored) throws(HoldfastError) in
            guard let block = try decodeBlock(stored.bytes, of: queue, at: next), block.positions.upperBound >= next
            else {
                return true
            }
            try checkRemoved(from: next, before: block.positions.lowerBound, in: queue)
            let first = max(next, block.positions.lowerBound)
            let new = Int(first - block.positions.lowerBound)..<block.entries.count
            waiting.blocks.add(new.lazy.map(block.entries.identity), at: first...block.positions.upperBound)
            next = block.positions.upperBound + 1
            return true
        }
        try checkRemoved(from: next, before: row.nextPosition, in: queue)
        waiting.blocks.next = row.nextPosition
    }

    /// On a replica, fails with `needsSnapshot` unless an operator has removed every position in `start..<end`.
    private func checkRemoved(from start: UInt64, before end: UInt64, in queue: QueueState) throws(HoldfastError) {
        guard core.isReplicated else { return }
        var position = start
        while position < end {
            guard let removed = try nextRemoval(in: queue, from: position), removed.lowerBound == position else {
                throw abortForUnreadableWrite(in: queue, at: position)
            }
            position = removed.upperBound + 1
        }
    }

    /// The last block that begins at or before a position; nil if there is none or it is damaged.
    private func block(at position: UInt64, of queue: QueueState) throws(HoldfastError) -> UndeliveredWrites.Block? {
        if let last = queue.undelivered.last, last.positions.contains(position) { return last }
        let pair: (key: [UInt8], value: [UInt8])?
        do throws(HoldfastError) {
            pair = try core.rows.pair(upTo: Key.number(position), in: .queue(queue.row.number))
        } catch {
            throw abort(with: error)
        }
        let block = try pair.flatMap { pair throws(HoldfastError) in
            try decodeBlock(pair.value.span, of: queue, at: position)
        }
        if let block { queue.undelivered.last = block }
        return block
    }

    /// Verifies and decodes a block; if it is damaged, a standalone store returns nil and a replica throws.
    private func decodeBlock(
        _ bytes: Span<UInt8>,
        of queue: QueueState,
        at position: UInt64
    ) throws(HoldfastError) -> UndeliveredWrites.Block? {
        do throws(FormatError) {
            let header = try BlockHeader(
                verifying: bytes,
                store: storeID,
                queue: queue.row.number,
                firstPosition: nil
            )
            let entries = try FrameEntries(reading: header.content(of: bytes, core.codec), of: header)
            return UndeliveredWrites.Block(positions: header.firstPosition...header.lastPosition, entries: entries)
        } catch {
            guard core.isReplicated else { return nil }
            throw abortForUnreadableWrite(in: queue, at: position)
        }
    }

    /// Fails the transaction with `needsSnapshot`, because this replica cannot read an undelivered write.
    ///
    /// The other replicas can compare a duplicate with that write, so continuing could make this one diverge.
    private func abortForUnreadableWrite(in queue: QueueState, at position: UInt64) -> HoldfastError {
        let error = HoldfastError(
            code: .needsSnapshot,
            message:
                "The queue of region '\(queue.region)' is damaged at position \(position), so a repeated write could "
                + "not be compared with it. This replica has stopped, and needs a snapshot from another member.",
            region: queue.region
        )
        return abort(with: error)
    }

    // MARK: Dead letters

    private func findDeadLetters(_ writes: inout SuspectedDuplicates, of queue: QueueState) throws(HoldfastError) {
        try indexNewDeadLetters(of: queue)
        for positions in queue.undelivered.letters.candidatePositions(of: writes.unmatchedIdentities)
        where !writes.isDone {
            try forEachDeadLetter(of: queue, from: positions.lowerBound) { position, write in
                guard position <= positions.upperBound else { return false }
                writes.compare(with: write, at: position, isDeadLetter: true)
                return !writes.isDone
            }
        }
    }

    /// Extends the identity index of the dead letters to cover those after the last indexed position.
    private func indexNewDeadLetters(of queue: QueueState) throws(HoldfastError) {
        let waiting = queue.undelivered
        var first: UInt64 = 0
        var last: UInt64 = 0
        var identities: [WriteIdentity] = []
        try forEachDeadLetter(of: queue, from: waiting.letters.next) { position, write in
            if identities.isEmpty { first = position }
            identities.append(write.identity)
            last = position
            if identities.count == FrameContent.entriesMax {
                waiting.letters.add(identities, at: first...last)
                identities = []
            }
            return true
        }
        if !identities.isEmpty { waiting.letters.add(identities, at: first...last) }
    }

    /// Calls `body` with each dead letter that can be read, from a position on, until it returns false.
    private func forEachDeadLetter(
        of queue: QueueState,
        from position: UInt64,
        _ body: (UInt64, OutstandingWrite) -> Bool
    ) throws(HoldfastError) {
        let table = Table.dead(queue.row.number)
        try scan(table, from: Key.number(position)) { (key, value) throws(HoldfastError) in
            do throws(FormatError) {
                let letter = try DeadRow.read(key, value, in: table)
                return body(letter.position, letter.row.entry.write)
            } catch {
                guard core.isReplicated else { return true }
                throw abortForUnreadableWrite(in: queue, at: position)
            }
        }
    }
}
