internal import Bytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// A queue's entries, positions and received identities without the values, for comparing two stores.
///
/// It needs 24 bytes of memory per entry, and more where sequences or positions are not consecutive.
struct QueueOutline {
    /// Queued entries with consecutive sequences and positions.
    struct Run {
        var range: IdentityRange
        var position: UInt64

        func position(of sequence: UInt64) -> UInt64 { position + (sequence - range.first) }

        /// Each entry's identity and position.
        var entries: some Sequence<(WriteIdentity, UInt64)> {
            (range.first...range.last).lazy.map { sequence in
                let (origin, incarnation) = (range.origin, range.incarnation)
                let identity = WriteIdentity(origin: origin, incarnation: incarnation, sequence: sequence)
                return (identity, position(of: sequence))
            }
        }
    }

    let head: UInt64
    let next: UInt64
    private(set) var runs: [Run] = []
    fileprivate(set) var seen: [IdentityRange] = []
    private(set) var queued = IdentitySet()
    private var seenSet = IdentitySet()
    fileprivate var floors: [RegionID: SeenRanges.Number] = [:]
    /// Queued entries with consecutive positions.
    private struct Stretch {
        /// The position of its first entry.
        var first: UInt64
        /// The first index in `chains` and in `hashes`.
        ///
        /// A stretch has one more chain digest than entries.
        var chain: Int
        var hash: Int
    }
    private var stretches: [Stretch] = []
    /// For each stretch, the chain's digest before it and after each of its entries.
    private var chains: [Hash128] = []
    /// The hash of each write, without the time at which it was queued.
    private var hashes: [UInt64] = []
    /// The chain's digest after the last entry that the queue has had.
    private let end: Hash128

    init(_ row: RegionRow) {
        head = row.headPosition
        next = row.nextPosition
        end = row.chain
    }

    /// The ranges of positions before which the chain's digest is known, in order and not adjacent.
    var known: [ClosedRange<UInt64>] {
        stretches.indices.map { index in
            let count =
                (index + 1 < stretches.count ? stretches[index + 1].chain : chains.count) - stretches[index].chain
            return stretches[index].first...(stretches[index].first + UInt64(count - 1))
        }
    }

    /// The position after the last entry; nil before the first entry.
    private var place: UInt64? {
        stretches.last.map { $0.first + UInt64(chains.count - $0.chain - 1) }
    }

    private func stretch(of position: UInt64) -> Stretch {
        var (low, high) = (0, stretches.count)
        while low < high {
            let middle = (low + high) / 2
            if stretches[middle].first <= position { low = middle + 1 } else { high = middle }
        }
        precondition(low > 0, "position \(position) is before the first stretch")
        return stretches[low - 1]
    }

    /// The chain's digest before `position`, which must be in one of the ranges of ``known``.
    func chain(before position: UInt64) -> Hash128 {
        let stretch = stretch(of: position)
        return chains[stretch.chain + Int(position - stretch.first)]
    }

    /// The hash of the write at `position`, which must be queued.
    func hash(at position: UInt64) -> UInt64 {
        let stretch = stretch(of: position)
        return hashes[stretch.hash + Int(position - stretch.first)]
    }

    /// Starts a stretch at `position`.
    private mutating func begin(at position: UInt64, chain: Hash128) {
        stretches.append(Stretch(first: position, chain: chains.count, hash: hashes.count))
        chains.append(chain)
    }

    /// What happened to writes that are not queued here, split into ranges with the same outcome.
    func fate(of range: IdentityRange) -> [(IdentityRange, StoreDiff.Other)] {
        var parts: [(IdentityRange, StoreDiff.Other)] = seenSet.overlapping(range).map { seen in
            (range.with(max(seen.lowerBound, range.first), min(seen.upperBound, range.last)), .left)
        }
        let floor = floors[range.origin]
        for part in range.without(seenSet) {
            guard let floor, floor.incarnation >= part.incarnation else {
                parts.append((part, .never))
                continue
            }
            let last = floor.incarnation > part.incarnation ? part.last : floor.sequence
            if last >= part.first { parts.append((part.with(part.first, min(last, part.last)), .forgotten)) }
            if last < part.last { parts.append((part.with(max(part.first, last + 1), part.last), .never)) }
        }
        return parts.sorted { $0.0.first < $1.0.first }
    }

    fileprivate mutating func take(_ entries: [QueueEntry], chainBefore: Hash128) {
        var chain = Chain(chainBefore)
        for entry in entries {
            let before = chain.digest
            chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
            guard entry.position >= head else { continue }
            if place != entry.position { begin(at: entry.position, chain: before) }
            chains.append(chain.digest)
            hashes.append(Chain.hash(entry.write))
            let identity = entry.write.identity
            if let last = runs.last, last.position(of: last.range.last) + 1 == entry.position,
                runs[runs.count - 1].range.extend(by: identity)
            {
                continue
            }
            runs.append(Run(range: IdentityRange(identity), position: entry.position))
        }
    }

    fileprivate mutating func close() {
        // If the queue is empty or its last entries are lost, only the region's row has the digest at its end.
        if place != next { begin(at: next, chain: end) }
        queued = IdentitySet(runs.lazy.map(\.range))
        seenSet = IdentitySet(seen)
    }
}

extension StoreReader {
    /// The regions of the deployment.
    func regionNames() throws(HoldfastError) -> [RegionID] {
        try look { (view) throws(HoldfastError) in try view.regionRows().map(\.0) }
    }

    /// Reads the outline of a region's queue; returns nil if the store does not have the region.
    func outline(of region: RegionID) throws(HoldfastError) -> QueueOutline? {
        let codec = codec
        return try look { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { return nil }
            var outline = QueueOutline(row)
            try view.forEachBlock(of: row.number) { (stored) throws(HoldfastError) in
                let (block, entries) = try format("Region '\(region)', a block") { () throws(FormatError) in
                    let block = try stored.verified()
                    return (block, try block.entries(codec))
                }
                outline.take(entries, chainBefore: block.header.chainBefore)
                return true
            }
            let table = Table.seen(row.number)
            try view.readAll(table) { (key, value) throws(FormatError) in
                if let range = try SeenRow.range(key, value, in: table) {
                    outline.seen.append(range)
                } else if let (origin, floor) = try SeenRow.floor(key, value, in: table) {
                    outline.floors[origin] = floor
                }
            }
            outline.close()
            return outline
        }
    }
}
