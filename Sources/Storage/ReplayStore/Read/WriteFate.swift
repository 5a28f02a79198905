package import RegionFailover
package import ReplayFormat

/// What has become of a write that is not in its queue.
package enum WriteFate: String, Sendable {
    /// The region has acknowledged the write.
    case delivered
    case deadLetter
    /// The write was a dead letter, and was queued again at a new position.
    case retried
    case dropped, expired, discarded, deleted, damaged, missing, drained, moved
    /// The queue has never accepted the write.
    case neverQueued
    /// The write's identity is older than the queue's deduplication window, so the store has no record of it.
    case forgotten
    /// The write has left the queue, and the store cannot determine whether it was delivered.
    case uncertain

    fileprivate init(_ reason: DepartureLog.Reason) { self = Self(rawValue: String(describing: reason)) ?? .uncertain }
}

extension StoreView {
    /// Returns what became of the entry at a `position` that is not in the queue, and the row of the table `lost` that
    /// records it, if any.
    package func fate(at position: UInt64, of region: RegionID, _ row: RegionRow) throws(HoldfastError)
        -> (fate: WriteFate, lost: LostRow?)
    {
        guard position < row.nextPosition else { return (.neverQueued, nil) }
        // The records of the region's earlier queues were removed with them.
        guard position >= row.startPosition else { return (.uncertain, nil) }
        if try self.row(Key.number(position), in: .dead(row.number)) != nil { return (.deadLetter, nil) }
        let log = retainedChanges().departures[row.number] ?? DepartureLog()
        let logged = log.reason(at: position).map(WriteFate.init)
        let rows = try lostRows(at: position, of: region, row)
        // Several rows of `lost` can cover one position, because a range that was dropped to meet a limit includes
        // earlier gaps within it. The more specific row of a discard or removal takes precedence.
        if let lost = rows.first(where: { $0.row.reason == .discarded }) ?? rows.first(where: \.row.isRemoval) {
            // The entry became a dead letter. It is not one now and was not discarded, so it must have been retried.
            return lost.row.reason == .parked
                ? (.retried, nil) : (WriteFate(rawValue: lost.row.reason.name) ?? .uncertain, lost.row)
        }
        if let logged, logged != .uncertain { return (logged, nil) }
        if let lost = rows.last {
            // A recovery can record fewer missing entries than its range has positions. It is then unknown whether this
            // position was one of them.
            let isVague = lost.row.reason == .missing && lost.row.entries <= lost.place.last - lost.place.first
            return isVague ? (.uncertain, nil) : (WriteFate(rawValue: lost.row.reason.name) ?? .uncertain, lost.row)
        }
        let isComplete = log.positionCount == row.counters.drained &+ row.counters.retried
        return (isComplete && logged == nil ? .delivered : .uncertain, nil)
    }

    /// Returns what became of the write with this identity, which must be neither queued nor a dead letter.
    package func fate(of identity: WriteIdentity, _ row: RegionRow) throws(HoldfastError) -> WriteFate {
        let log = retainedChanges().departures[row.number] ?? DepartureLog()
        let logged = log.reason(of: identity).map(WriteFate.init)
        if let logged, logged != .uncertain { return logged }
        let seen = try seen(identity.origin, in: row)
        let number = SeenRanges.Number(identity)
        guard seen.contains(number) else { return seen.isForgotten(number) ? .forgotten : .neverQueued }
        // The write was certainly delivered only if the log of undelivered writes lists every drained or dropped one,
        // and no entry was lost, because the identities in a damaged block are unknown.
        let isComplete = log.identityCount == row.counters.drained &+ row.counters.dropped && row.counters.lost == 0
        return isComplete && logged == nil ? .delivered : .uncertain
    }

    /// Returns the incarnations of `origin` for which the queue's deduplication window contains the number `sequence`.
    package func incarnations(of origin: RegionID, with sequence: UInt64, _ row: RegionRow) throws(HoldfastError)
        -> [UInt64]
    {
        var found: [UInt64] = []
        try seen(origin, in: row).forEachRange { if ($1...$2).contains(sequence) { found.append($0) } }
        return found
    }

    private func seen(_ origin: RegionID, in row: RegionRow) throws(HoldfastError) -> SeenRanges {
        let table = Table.seen(row.number)
        let floor = try self.row(Key.seenFloor(origin), in: table).map { (fields) throws(HoldfastError) in
            try format("A row of '\(table.name)'") { () throws(FormatError) in try SeenRow.floor(decoding: fields.span)
            }
        }
        var seen = SeenRanges(floor: floor.map { SeenRanges.Number(incarnation: $0.0, sequence: $0.1) })
        try scan(table, from: Key.seenRange(origin, incarnation: 0, first: 0)) { (key, value) throws(HoldfastError) in
            let range = try format("A row of '\(table.name)'") { () throws(FormatError) in
                try SeenRow.range(key, value, in: table)
            }
            guard let range, range.origin == origin else { return false }
            seen.load(incarnation: range.incarnation, first: range.first, last: range.last)
            return true
        }
        return seen
    }

    private func lostRows(at position: UInt64, of region: RegionID, _ row: RegionRow) throws(HoldfastError)
        -> [(place: LostKey, row: LostRow)]
    {
        let prefix = Key.lostPrefix(region, queue: row.number)
        var rows: [(LostKey, LostRow)] = []
        try scan(.lost, from: prefix) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            let (place, lost) = try format("A row of 'lost'") { () throws(FormatError) in try LostRow.read(key, value) }
            if (place.first...place.last).contains(position) { rows.append((place, lost)) }
            return place.first <= position
        }
        return rows
    }
}
