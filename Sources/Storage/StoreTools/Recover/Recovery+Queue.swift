private import Bytes
private import Pages
internal import RegionFailover
private import ReplayFormat
internal import ReplayStore

extension Recovery {
    /// Writes a region's queue from all its salvaged blocks, and returns the result.
    ///
    /// Blocks are taken in order of position. Positions that no readable block covers become gaps, which are recorded
    /// in the table `lost`. The region's row is then updated to match the entries that were written.
    func writeQueue(
        _ region: RegionID,
        _ number: UInt32,
        _ loader: StoreLoader
    ) throws(HoldfastError) -> StoreRecover.Region {
        let known = rows.regions[region].flatMap { $0.number == number ? $0 : nil }
        var result = StoreRecover.Region(region: region, isAcknowledgedUnknown: known == nil || !isTrusted)
        result.isNameUnknown = unnamed.contains { $0.region == region && $0.number == number }
        var row = known ?? RegionRow(number: number)
        var seen = rows.seen[number] ?? IdentitySet()
        let blocks = Dictionary(grouping: rows.blocks[number] ?? []) { $0.header.firstPosition }
        var next = known?.headPosition ?? blocks.keys.min() ?? 1
        // A region's row from the newest commit knows where the queue ends, so ignore blocks that extend beyond that.
        let end = isTrusted ? known?.nextPosition ?? .max : .max
        // An older version of a block can have entries that an operator has removed, and those must not come back.
        let removals = rows.lost.values.filter {
            $0.place.queue == number && $0.place.region == region && $0.row.isRemoval
        }
        .sorted { $0.place.first < $1.place.first }
        let removed = QueueGaps(row: nil, noted: removals.map { $0.place.first...$0.place.last })
        var first: UInt64?
        var chain: Hash128?
        var gaps: [(range: ClosedRange<UInt64>, anchor: Hash128)] = []
        for (position, states) in blocks.sorted(by: { $0.key < $1.key }) {
            // If several versions of a block were found, prefer the one that continues the chain.
            let isNext = { (place: SalvagedRows.BlockPlace) in place.header.chainBefore == chain }
            for place in states.filter(isNext) + states.filter({ !isNext($0) })
            where place.header.lastPosition >= next && place.header.lastPosition < end {
                guard position <= next || place.header.lastPosition < .max - 1,
                    let entries = try self.entries(of: place)
                else { continue }
                var running = Chain(place.header.chainBefore)
                let from = max(next, position)
                if from > next {
                    gaps.append((next...(from - 1), running.digest))
                    chain = nil
                }
                var followsGap = false
                for entry in entries {
                    let isRemoved = !removals.isEmpty && removed.areNoted(entry.position...entry.position)
                    defer { followsGap = isRemoved }
                    if entry.position == from && (chain == nil || first == nil) || followsGap {
                        loader.begin(region, at: entry.position, chain: running.digest)
                        if let gap = gaps.last, gap.range.upperBound == entry.position - 1 {
                            gaps[gaps.count - 1].anchor = running.digest
                        }
                    }
                    running.add(entry.write, enqueuedAt: entry.enqueuedAt)
                    guard entry.position >= from, !isRemoved else { continue }
                    try loader.add(entry, to: region)
                    seen.insert(IdentityRange(entry.write.identity))
                    first = first ?? entry.position
                }
                chain = followsGap ? nil : running.digest
                next = place.header.lastPosition + 1
                break
            }
        }
        let tail = try loader.tail(of: region)
        if let known, next > known.nextPosition { result.isAcknowledgedUnknown = true }
        if let last = removals.last { row.nextPosition = max(row.nextPosition, last.place.last + 1) }
        if next < row.nextPosition {
            gaps.append((next...(row.nextPosition - 1), tail.entries > 0 ? tail.chain : row.chain))
            next = row.nextPosition
        }
        row.nextPosition = next
        gaps = gaps.flatMap { gap in
            removed.unnoted(in: gap.range).map { ($0, $0.upperBound == gap.range.upperBound ? gap.anchor : .zero) }
        }
        result.recovered = tail.entries
        result.lost = gaps.map(\.range)
        // Start the queue at the first recovered entry. Gaps after that entry are skipped when the head reaches them.
        row.headPosition = first ?? next
        (row.entries, row.rawBytes) = (tail.entries, tail.rawBytes)
        row.oldestEnqueuedAt = tail.entries > 0 ? tail.oldest : row.oldestEnqueuedAt
        if tail.entries > 0 { row.chain = tail.chain }
        if let last = removals.last, last.place.last == next - 1 {
            row.chain = last.row.anchor
            loader.begin(region, at: next, chain: row.chain)
        }
        // The attempt count applies to the entry at the head, so reset it if that may be a different entry now.
        if !isTrusted || row.headPosition != known?.headPosition { row.attempts = 0 }
        for letter in rows.dead[number] ?? [:] {
            try loader.add(table: .dead(number), key: Key.number(letter.key), value: letter.value)
            result.dead += 1
        }
        try balance(&row, region, gaps, known != nil, &result, loader)
        seen.normalize()
        if let identities = seen.count, identities < row.counters.accepted {
            result.forgotten = row.counters.accepted - identities
        }
        for (key, fields) in seen.rows { try loader.put(fields, key: key, in: .seen(number)) }
        try loader.put(row.encoded(), key: Key.region(region), in: .regions)
        return result
    }

    /// Rebalances the region's counters, and records the entries that cannot be accounted for in the table `lost`.
    ///
    /// The invariant is that every accepted entry is queued, acknowledged, drained, dropped, a dead letter or lost. If
    /// anything is missing or uncertain, the region is marked as needing a resynchronisation.
    private func balance(
        _ row: inout RegionRow,
        _ region: RegionID,
        _ gaps: [(range: ClosedRange<UInt64>, anchor: Hash128)],
        _ isRowKnown: Bool,
        _ result: inout StoreRecover.Region,
        _ loader: StoreLoader
    ) throws(HoldfastError) {
        var ledger: [[UInt8]: LostRow] = [:]
        for (key, found) in rows.lost where found.place.region == region && found.place.queue == row.number {
            ledger[key] = found.row
        }
        for (range, anchor) in gaps {
            let key = Key.lost(region, queue: row.number, first: range.lowerBound, last: range.upperBound)
            ledger[key] = LostRow(
                reason: .missing,
                at: now,
                entries: range.upperBound - range.lowerBound + 1,
                rawBytes: 0,
                anchor: anchor
            )
        }
        func sum(_ reasons: [LostRow.Reason]) -> UInt64 {
            ledger.values.reduce(0) { reasons.contains($1.reason) ? $0 &+ $1.entries : $0 }
        }
        row.counters.dropped = sum([.dropped, .expired, .discarded, .deleted])
        row.counters.lost = sum([.damaged, .missing])
        row.counters.dead = result.dead
        row.counters.retried = min(row.counters.retried, row.nextPosition - row.startPosition)
        row.counters.accepted = row.nextPosition - row.startPosition - row.counters.retried
        let counters = row.counters
        let departures = [counters.acknowledged, counters.drained, counters.dropped, counters.dead, counters.lost]
        let accounted = departures.reduce(row.entries, &+)
        if accounted > counters.accepted {
            // The counters add up to more than was accepted, because blocks were recovered whose entries had already
            // been counted as acknowledged. Deduct the surplus from that counter.
            let surplus = accounted - counters.accepted
            let fromAcknowledged = min(surplus, counters.acknowledged)
            row.counters.acknowledged -= fromAcknowledged
            row.counters.accepted += surplus - fromAcknowledged
            result.isAcknowledgedUnknown = true
        } else if accounted < counters.accepted {
            let missing = counters.accepted - accounted
            if isRowKnown {
                let last = max(row.startPosition, row.headPosition - 1)
                let key = Key.lost(region, queue: row.number, first: row.startPosition, last: last)
                var lost = ledger[key] ?? LostRow(reason: .missing, at: now, entries: 0, rawBytes: 0, anchor: .zero)
                lost.entries &+= missing
                ledger[key] = lost
                row.counters.lost &+= missing
                result.unaccounted = missing
            } else {
                // The region's row was lost with its counters, so assume that the unaccounted entries were
                // acknowledged.
                row.counters.acknowledged &+= missing
            }
        }
        let isIncomplete = !gaps.isEmpty || result.unaccounted > 0 || result.isAcknowledgedUnknown
        row.needsResync = row.needsResync || isIncomplete
        for (key, lost) in ledger { try loader.put(lost.encoded(), key: key, in: .lost) }
    }

    /// Re-reads a salvaged block from its page or journal record, and decodes it; returns nil if that fails.
    private func entries(of place: SalvagedRows.BlockPlace) throws(HoldfastError) -> [QueueEntry]? {
        let header = place.header
        if let bytes = place.block {
            let block = try? VerifiedBlock(bytes, store: header.store, queue: header.queue, firstPosition: nil)
            return try? block?.entries(codec)
        }
        let first = header.firstPosition
        for pair in try salvagePairs(file, leaf: place.page, key: Key.number(first)) {
            let block = try? VerifiedBlock(pair.value, store: header.store, queue: header.queue, firstPosition: first)
            if let block, block.header == header, let entries = try? block.entries(codec) { return entries }
        }
        return nil
    }
}
