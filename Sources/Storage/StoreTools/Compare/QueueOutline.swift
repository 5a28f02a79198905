internal import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// An in-memory index of one queue's blocks and identities, through which a comparison reads entries on demand.
///
/// It needs about 100 bytes of memory per block. The store must not change while the outline exists.
final class QueueOutline {
    let row: RegionRow
    /// The identities that the queue has accepted.
    let seen: IdentitySet
    /// For each block in order, the range of its positions that are still queued.
    private(set) var blocks: [ClosedRange<UInt64>] = []
    private var index = IdentityIndex()
    private let reader: StoreReader
    /// A read-ahead cache of consecutive blocks; `start` is the index of the first cached block within the queue.
    private var window: (start: Int, blocks: [VerifiedBlock]) = (0, [])
    /// The index of the block in which the last search found a write; the next write is usually there or just after.
    private var hint = 0

    /// Reads a region's queue once; returns nil if the store does not have the region.
    init?(_ reader: StoreReader, _ region: RegionID) throws(HoldfastError) {
        guard let row = try reader.withSnapshot({ (view) throws(HoldfastError) in try view.regionRow(region) }) else {
            return nil
        }
        (self.row, self.reader) = (row, reader)
        seen = try reader.withSnapshot { (view) throws(HoldfastError) in try view.acceptedIdentities(of: row.number) }
        (blocks, index) = try reader.withSnapshot { (view) throws(HoldfastError) in
            var (blocks, index) = ([ClosedRange<UInt64>](), IdentityIndex())
            try view.forEachBlock(of: row.number) { (stored) throws(HoldfastError) in
                let (header, entries) = try format("Region '\(region)', a block") { () throws(FormatError) in
                    let block = try stored.verified()
                    return (block.header, try block.columns(reader.codec))
                }
                let positions = max(header.firstPosition, row.headPosition)...header.lastPosition
                blocks.append(positions)
                index.add((0..<entries.count).lazy.map(entries.identity), at: positions)
                StoreProgress.report(
                    .read,
                    positions.upperBound - row.headPosition,
                    of: row.nextPosition - row.headPosition
                )
                return true
            }
            return (blocks, index)
        }
    }

    /// The queued entries of a block.
    func entries(ofBlock number: Int) throws(HoldfastError) -> [QueueEntry] {
        try decode(try block(number)).filter { $0.position >= row.headPosition }
    }

    /// Returns the content hash of each of `identities` that is queued here; the hash excludes the enqueue time.
    func hashes(of identities: [WriteIdentity]) throws(HoldfastError) -> [WriteIdentity: UInt64] {
        var open = Set(identities.filter { seen.contains($0) || seen.mayHaveForgotten($0) })
        var hashes: [WriteIdentity: UInt64] = [:]
        func search(_ number: Int) throws(HoldfastError) {
            guard !open.isEmpty, number < blocks.count else { return }
            for entry in try entries(ofBlock: number) where open.remove(entry.write.identity) != nil {
                hashes[entry.write.identity] = Chain.hash(entry.write)
                hint = number
            }
        }
        for number in hint...(hint + 1) { try search(number) }
        for place in open.isEmpty ? [] : index.candidatePositions(of: Array(open)) {
            try search(blockIndex(at: place.lowerBound))
        }
        return hashes
    }

    /// Whether a write that is not in this queue has left it, was never accepted, or is too old for that to be known.
    func fate(of identity: WriteIdentity) -> StoreDiff.Other {
        seen.contains(identity) ? .left : seen.mayHaveForgotten(identity) ? .forgotten : .never
    }

    // MARK: The digest chain

    /// The positions for which ``chain(before:)`` can compute a digest, as sorted ranges that do not overlap.
    var known: [ClosedRange<UInt64>] {
        let ends = blocks.map { $0.lowerBound...($0.upperBound + 1) } + [row.nextPosition...row.nextPosition]
        return ends.reduce(into: []) { all, range in
            guard let last = all.last, last.upperBound == range.lowerBound else { return all.append(range) }
            all[all.count - 1] = last.lowerBound...range.upperBound
        }
    }

    /// The chain's digest before `position`, which must be in one of the ranges of ``known``.
    func chain(before position: UInt64) throws(HoldfastError) -> Hash128 {
        guard position < row.nextPosition else { return row.chain }
        let block = try block(blocks.partitionPoint { $0.upperBound + 1 >= position })
        var chain = Chain(block.header.chainBefore)
        for entry in try decode(block) where entry.position < position {
            chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
        }
        return chain.digest
    }

    // MARK: Reading

    private func blockIndex(at position: UInt64) -> Int { blocks.partitionPoint { $0.upperBound >= position } }

    private func block(_ number: Int) throws(HoldfastError) -> VerifiedBlock {
        if window.blocks.indices.contains(number - window.start) { return window.blocks[number - window.start] }
        // Start one block earlier, because a search may step back to the previous block.
        let start = max(0, number - 1)
        let (queue, position) = (row.number, start == 0 ? 0 : blocks[start].lowerBound)
        let found = try reader.withSnapshot { (view) throws(HoldfastError) in
            var (found, bytes) = ([VerifiedBlock](), 0)
            try view.forEachBlock(of: queue, from: position) { (stored) throws(HoldfastError) in
                found.append(
                    try format("A block of queue \(queue)") { () throws(FormatError) in try stored.verified() }
                )
                bytes += stored.bytes.count
                return found.count < 2 || found.count < 64 && bytes < view.readBytes
            }
            return found
        }
        guard number - start < found.count else { throw .damaged("Queue \(queue) has changed during the comparison.") }
        window = (start, found)
        return found[number - start]
    }

    private func decode(_ block: VerifiedBlock) throws(HoldfastError) -> [QueueEntry] {
        try format("A block of queue \(row.number)") { () throws(FormatError) in try block.entries(reader.codec) }
    }
}
