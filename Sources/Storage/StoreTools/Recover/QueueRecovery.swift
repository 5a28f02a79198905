private import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Writes one region's queue, dead letters and bookkeeping to the new store.
///
/// The writes come first. The gaps, the counters and the deduplication table are then derived from what was written.
/// Salvaged bookkeeping is kept as far as it agrees with that, so a missing or outdated row cannot make the result
/// inconsistent.
struct QueueRecovery {
    private let recovery: Recovery
    private let loader: StoreLoader
    private let region: RegionID
    /// The salvaged row of the region; nil if it is lost.
    private let known: RegionRow?
    /// The same row if it is certainly the newest one, so that its counters are exact.
    private var current: RegionRow? { recovery.isTrusted ? known : nil }

    private(set) var result: StoreRecover.Region
    private var row: RegionRow
    private var ledger: RecoveredLedger
    private var seen: IdentitySet
    private var queued = PositionSet()
    private var dead = PositionSet()
    /// See ``DeliveryRecord/hole``; nil unless the recovery has lost writes that are newer than some which it has kept.
    private(set) var hole: UInt64?
    /// Whether the queue has a write that is not an entry of a write-ahead log.
    private(set) var hasPlainWrite = false
    /// The earlier positions of the writes that were also found at a later one.
    private var retried = PositionSet()
    /// The digest of the hash chain before each run of consecutive entries, with the run's first position.
    private var anchors: [(position: UInt64, chain: Hash128)] = []

    init(_ region: RegionID, queue number: UInt32, of recovery: Recovery, into loader: StoreLoader) {
        let rows = recovery.rows
        self.recovery = recovery
        self.loader = loader
        self.region = region
        known = rows.regions[region].flatMap { $0.number == number ? $0 : nil }
        row = known ?? RegionRow(number: number)
        seen = rows.seen[number] ?? IdentitySet()
        let salvaged = rows.lost[LedgerOwner(region: region, queue: number)] ?? LostRows()
        ledger = RecoveredLedger(salvaged, now: recovery.now)
        result = StoreRecover.Region(region: region, isAcknowledgedUnknown: known == nil || !recovery.isTrusted)
        result.isNameUnknown = recovery.unnamed.contains { $0.region == region && $0.number == number }
    }

    mutating func write() throws(HoldfastError) {
        try copyWrites()
        try updateRegionRow()
        recordGaps()
        recordLostLetters()
        balanceCounters()
        ledger.mergeLosses(from: row.headPosition)
        anchorGaps()
        seen.trim()
        if let identities = seen.count, identities < row.counters.accepted {
            result.forgotten = row.counters.accepted - identities
        }
        if !result.lost.isEmpty || result.unaccounted > 0 || result.isAcknowledgedUnknown {
            row.needsResync = true
            let isKnown = result.unaccounted == 0 && !result.isAcknowledgedUnknown
            let end = isKnown ? result.lost.map { $0.upperBound + 1 }.max() ?? 0 : row.nextPosition
            hole = row.hasWrites(before: end) ? end : nil
        }
        if recovery.areSharesExcessive { row.limits.sharePercent = nil }
        try loader.put(ledger.rows, of: LedgerOwner(region: region, queue: row.number))
        for (key, fields) in seen.rows { try loader.put(fields, key: key, in: .seen(row.number)) }
        try loader.put(row.encoded(), key: Key.region(region), in: .regions)
    }

    // MARK: The writes

    /// The position before which every entry is known to have left the queue.
    private var knownHead: UInt64 {
        // A limit drops entries only at the head, so its records can show that the region's row is outdated.
        let dropped = ledger.positions { $0.reason == .dropped || $0.reason == .expired }
        return max(known?.headPosition ?? 1, (dropped.ranges.last?.upperBound ?? 0) + 1)
    }

    private mutating func copyWrites() throws(HoldfastError) {
        let head = knownHead
        let queue = SalvagedQueue(
            file: recovery.file,
            codec: recovery.codec,
            number: row.number,
            blocks: recovery.rows.blocks[row.number] ?? [],
            letters: recovery.rows.dead[row.number] ?? SalvagedLetters(),
            window: head..<max(head, current?.nextPosition ?? .max - 1),
            departed: ledger.positions { !$0.isLoss },
            discarded: ledger.positions { $0.reason == .discarded }
        )
        let lastPositions = current?.counters.retried == 0 ? [:] : try queue.lastPositionsOfRepeatedWrites()
        try queue.forEachWrite { (entry, form) throws(HoldfastError) in
            let position = entry.position
            guard lastPositions[entry.write.identity] ?? position == position else {
                return retried.append(position...position)
            }
            seen.insert(IdentityRange(entry.write.identity))
            switch form {
            case .deadLetter(let value):
                try loader.add(table: .dead(row.number), key: Key.number(position), value: value)
                dead.append(position...position)
            case .entry(let chainBefore):
                if queued.ranges.last?.upperBound != position - 1 {
                    anchors.append((position, chainBefore))
                    loader.setAnchor(for: region, at: position, chain: chainBefore)
                }
                try loader.add(entry, to: region)
                hasPlainWrite = hasPlainWrite || !entry.write.clock.starts(with: WALState.clockPrefix)
                queued.append(position...position)
            }
        }
        result.recovered = queued.count
        result.dead = dead.count
    }

    /// Sets the positions, the totals and the digest in the region's row.
    private mutating func updateRegionRow() throws(HoldfastError) {
        let tail = try loader.finishQueue(of: region)
        var used = queued.union(dead).union(retried).union(ledger.positions { _ in true })
        if known == nil { used = used.union(blockPositions) }
        row.startPosition = min(row.startPosition, used.ranges.first?.lowerBound ?? .max)
        row.nextPosition = max(row.nextPosition, (used.ranges.last?.upperBound ?? 0) + 1)
        if row.nextPosition != known?.nextPosition { result.isAcknowledgedUnknown = true }
        row.headPosition = queued.ranges.first?.lowerBound ?? row.nextPosition
        row.entries = tail.entries
        row.rawBytes = tail.rawBytes
        // The attempt count applies to the entry at the head, so reset it if that may be a different entry now.
        if row.headPosition != current?.headPosition { row.attempts = 0 }
        guard tail.entries > 0 else { return }
        row.oldestEnqueuedAt = tail.oldest
        row.chain = tail.chain
    }

    /// The positions in the salvaged blocks, including blocks that could not be decoded.
    private var blockPositions: PositionSet {
        let blocks = recovery.rows.blocks[row.number] ?? []
        return PositionSet(blocks.map { $0.header.firstPosition...$0.header.lastPosition }.filter(\.arePositions))
    }

    // MARK: The bookkeeping

    /// The positions whose entries became dead letters, and whose further fate is known.
    private var explainedLetters: PositionSet {
        dead.union(retried).union(ledger.positions { $0.reason == .discarded })
    }

    /// Gives a row of `lost` to each position of the queue that has neither an entry nor such a row.
    private mutating func recordGaps() {
        let firstBlock = known == nil ? blockPositions.ranges.first?.lowerBound ?? row.nextPosition : 1
        let head = max(knownHead, firstBlock)
        guard head < row.nextPosition else { return }
        let letters = explainedLetters
        ledger.removeLosses(overlapping: queued.union(letters), from: row.headPosition)
        let covered = queued.union(ledger.positions(where: \.isGap))
        let gaps = PositionSet([head...(row.nextPosition - 1)]).subtracting(covered)
        let missing = gaps.subtracting(letters)
        for range in gaps.subtracting(missing).ranges where range.lowerBound > row.headPosition {
            ledger.addParked(range, anchor: row.chain)
        }
        // If every entry that the region's row counts was found, the gaps are removals whose records are lost.
        let lostEntries = current.map { $0.entries - min($0.entries, row.entries) } ?? .max
        ledger.addMissing(missing, entriesMax: lostEntries)
        if lostEntries > 0 { result.lost = missing.ranges }
    }

    /// Records parked positions as missing if their dead letters may be lost; otherwise they would appear as retried.
    private mutating func recordLostLetters() {
        guard let counters = known?.counters else { return }
        let lostLetters = counters.dead - min(counters.dead, result.dead)
        guard lostLetters > 0 || counters.dropped > droppedEntries else { return }
        let departures = recovery.rows.kept.departures[row.number] ?? DepartureLog()
        let vacant = ledger.positions { $0.reason == .parked }
            .subtracting(explainedLetters.union(PositionSet(departures.positions(.retried).filter(\.arePositions))))
        let isExact = vacant.count <= lostLetters
        ledger.removeParked(vacant)
        ledger.addMissing(vacant, entriesMax: isExact ? .max : 0)
        if isExact { result.lost = PositionSet(result.lost).union(vacant).ranges }
    }

    /// Makes the hash chain resume after each gap, and end with the digest in the region's row.
    private mutating func anchorGaps() {
        guard let lastQueued = queued.ranges.last?.upperBound else { return }
        // A removal at the end of the queue leaves the digest unchanged, whereas after a loss it is the last entry's.
        let trailing = ledger.rows.filter { $0.range.lowerBound > lastQueued && $0.row.isGap }
        if trailing.contains(where: \.row.isRemoval),
            let last = trailing.first(where: { $0.range.upperBound + 1 == row.nextPosition }), last.row.anchor != .zero
        {
            row.chain = last.row.anchor
        }
        anchors.append((row.nextPosition, row.chain))
        loader.setAnchor(for: region, at: row.nextPosition, chain: row.chain)
        ledger.setAnchors(anchors, from: row.headPosition)
    }

    private var droppedEntries: UInt64 { ledger.entries(.dropped, .expired, .discarded, .deleted) }

    /// Divides the positions that the queue has used among its counters, beginning with the best evidence.
    private mutating func balanceCounters() {
        let used = row.nextPosition - row.startPosition
        var remaining = used - result.recovered - result.dead
        func allocate(_ wanted: UInt64) -> UInt64 {
            // A counter that does not fit has counted writes that were salvaged from older pages.
            if wanted > remaining { result.isAcknowledgedUnknown = true }
            let taken = min(wanted, remaining)
            remaining -= taken
            return taken
        }
        ledger.limitEntries(to: remaining)
        var counters = row.counters
        counters.dead = result.dead
        counters.dropped = allocate(droppedEntries)
        counters.lost = allocate(ledger.entries(.damaged, .missing))
        counters.retried = allocate(max(counters.retried, retried.count))
        counters.drained = allocate(max(counters.drained, ledger.entries(.moved)))
        counters.acknowledged = allocate(counters.acknowledged)
        counters.accepted = used - counters.retried
        // Without the region's row, the remaining entries are assumed to have been acknowledged.
        if known != nil { result.unaccounted = remaining }
        if result.unaccounted > 0, ledger.addUnaccounted(remaining, passed: row.startPosition..<row.headPosition) {
            counters.lost += remaining
        } else {
            counters.acknowledged += remaining
        }
        row.counters = counters
    }
}
