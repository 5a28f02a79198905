internal import HoldfastBytes
internal import HoldfastPages
internal import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Reads the salvaged entries and dead letters of one queue as a stream, with at most one write for each position.
struct SalvagedQueue {
    enum Form {
        /// A queued entry, with the digest of the queue's hash chain before it.
        case entry(chainBefore: Hash128)
        /// A dead letter, with its row as it is stored.
        case deadLetter(row: [UInt8])
    }

    let file: PageFile
    let codec: FrameCodec
    let number: UInt32
    let blocks: [SalvagedRows.BlockPlace]
    let letters: SalvagedLetters
    /// The positions at which entries can still be queued.
    let window: Range<UInt64>
    /// The positions whose entries are known to have left the queue, although an older block may still contain them.
    let departed: PositionSet
    /// The positions whose dead letters were discarded, although an older page may still contain them.
    let discarded: PositionSet

    /// Calls `body` with each write in ascending order of position.
    ///
    /// If a position has both an entry and a dead letter, the dead letter is the later state.
    func forEachWrite(_ body: (QueueEntry, Form) throws(HoldfastError) -> Void) throws(HoldfastError) {
        let remaining = letters.sorted()
        var pending = remaining.next()
        var lastLetter: UInt64 = 0
        func readLetters(through end: UInt64) throws(HoldfastError) {
            while let (position, location) = pending, position <= end {
                pending = remaining.next()
                guard !discarded.contains(position), let (entry, row) = try letter(position, at: location) else {
                    continue
                }
                lastLetter = position
                try body(entry, .deadLetter(row: row))
            }
        }
        try forEachEntry { (entry, chainBefore) throws(HoldfastError) in
            try readLetters(through: entry.position)
            if entry.position != lastLetter { try body(entry, .entry(chainBefore: chainBefore)) }
        }
        try readLetters(through: .max)
    }

    /// The last position of each write that was found at several, because a retry has queued it again.
    func lastPositionsOfRepeatedWrites() throws(HoldfastError) -> [WriteIdentity: UInt64] {
        var seen: [RegionID: SeenRanges] = [:]
        var positions: [WriteIdentity: UInt64] = [:]
        try forEachWrite { entry, _ in
            let identity = entry.write.identity
            if seen[identity.origin]?.contains(SeenRanges.Number(identity)) == true {
                positions[identity] = entry.position
            } else {
                seen[identity.origin, default: SeenRanges(floor: nil)]
                    .insert(incarnation: identity.incarnation, first: identity.sequence, last: identity.sequence)
            }
        }
        return positions
    }

    private func forEachEntry(_ body: (QueueEntry, _ chainBefore: Hash128) throws(HoldfastError) -> Void)
        throws(HoldfastError)
    {
        var next = window.lowerBound
        var chain = Chain(.zero)
        // Sort the indices, because a sorted copy of the blocks would be large if each has only one entry.
        var rest = blocks.indices.sorted { blocks[$0].header.firstPosition < blocks[$1].header.firstPosition }[...]
        while let first = rest.first {
            let position = blocks[first].header.firstPosition
            let versions = rest.prefix { blocks[$0].header.firstPosition == position }.map { blocks[$0] }
            rest = rest.dropFirst(versions.count)
            // If several versions of a block were found, begin with those that continue the chain.
            let digest = chain.digest
            let continues = { (place: SalvagedRows.BlockPlace) in place.header.chainBefore == digest }
            for place in versions.filter(continues) + versions.filter({ !continues($0) })
            where place.header.lastPosition >= next && place.header.lastPosition < window.upperBound {
                guard let entries = try entries(of: place) else { continue }
                chain = Chain(place.header.chainBefore)
                for entry in entries {
                    if entry.position >= next, !departed.contains(entry.position) { try body(entry, chain.digest) }
                    chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
                }
                next = place.header.lastPosition + 1
            }
        }
    }

    /// Reads a block again and decodes it; returns nil if that fails.
    private func entries(of place: SalvagedRows.BlockPlace) throws(HoldfastError) -> [QueueEntry]? {
        let header = place.header
        for value in try file.values(for: header.firstPosition, at: place.location) {
            let block = try? VerifiedBlock(value, store: header.store, queue: number, firstPosition: nil)
            if let block, block.header == header, let entries = try? block.entries(codec) { return entries }
        }
        return nil
    }

    /// Reads a dead letter again and decodes it; returns nil if that fails.
    private func letter(_ position: UInt64, at location: SalvagedLocation) throws(HoldfastError)
        -> (entry: QueueEntry, row: [UInt8])?
    {
        for value in try file.values(for: position, at: location) {
            guard let (_, row) = try? DeadRow.read(Key.number(position), value.span, in: .dead(number)) else {
                continue
            }
            return (QueueEntry(position: position, enqueuedAt: row.entry.enqueuedAt, write: row.entry.write), value)
        }
        return nil
    }
}
