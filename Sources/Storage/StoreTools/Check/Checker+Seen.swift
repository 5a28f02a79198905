internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

extension Checker {
    /// Checks a queue's deduplication table, and returns the recorded identities by origin.
    mutating func checkSeen(_ view: borrowing StoreView, _ region: RegionID, _ row: RegionRow) throws(HoldfastError)
        -> [RegionID: SeenRanges]
    {
        let table = Table.seen(row.number)
        var floors: [RegionID: SeenRanges.Number] = [:]
        var previous: SeenRow.Range?
        var seen: [RegionID: SeenRanges] = [:]
        var kept: [RegionID: (ranges: Int, incarnations: Set<UInt64>)] = [:]
        try view.read(table) { (key, value) throws(FormatError) in
            if let range = try SeenRow.range(key, value, in: table) {
                let floor = floors[range.origin]
                if let floor, SeenRanges.Number(incarnation: range.incarnation, sequence: range.first) <= floor {
                    addFinding("seen", table, "A range of '\(range.origin)' starts below its floor.", region: region)
                }
                if let previous, previous.origin == range.origin, previous.incarnation == range.incarnation,
                    range.first <= previous.last || range.first == previous.last + 1
                {
                    addFinding(
                        "seen",
                        table,
                        "Two ranges of '\(range.origin)' touch at \(range.first).",
                        region: region
                    )
                }
                previous = range
                kept[range.origin, default: (0, [])].ranges += 1
                kept[range.origin]?.incarnations.insert(range.incarnation)
                seen[range.origin, default: SeenRanges(floor: floor)]
                    .load(incarnation: range.incarnation, first: range.first, last: range.last)
            } else if let (origin, floor) = try SeenRow.decodeFloor(key, value, in: table) {
                floors[origin] = floor
            }
        } refuse: { _, error in
            addFinding("row", table, "A row of received identities of region '\(region)': \(error)", region: region)
        }
        for (origin, kept) in kept.sorted(by: { $0.key < $1.key })
        where kept.ranges > StoreLimits.seenRangesMax || kept.incarnations.count > StoreLimits.seenIncarnationsMax {
            let what = "\(kept.ranges) ranges of \(kept.incarnations.count) incarnations of '\(origin)' are kept"
            let most = "\(StoreLimits.seenRangesMax) and \(StoreLimits.seenIncarnationsMax)"
            addFinding("seen", table, "\(what); the maximum is \(most).", region: region)
        }
        // Warn if the table has fewer identities than the queue has accepted, unless it has a floor, which means that
        // old identities were deliberately evicted. This is not an error, because a recovery that could not salvage the
        // identities leaves the same state. If a damaged page hides rows, another check reports an error, because the
        // tree then has fewer rows than LMDB's count.
        let noted = seen.values.reduce(0) { $0 &+ $1.count }
        if floors.isEmpty, noted < row.counters.accepted {
            let message =
                "Region '\(region)' has accepted \(row.counters.accepted) writes, but only \(noted) identities are "
                + "recorded. Duplicates of the other writes would not be detected."
            let action =
                "No queued entry is missing. Do not append earlier writes again, or let the receiver detect the "
                + "duplicates: its store has the identities that it has applied."
            addFinding("seen", table, message, region: region, severity: .warning, action: action)
        }
        return seen.merging(floors.mapValues { SeenRanges(floor: $0) }) { ranges, _ in ranges }
    }

    /// Reports queued writes that are not recorded as accepted, or are queued twice.
    mutating func check(_ identities: QueuedIdentities, _ region: RegionID, _ row: RegionRow) {
        for (origin, found) in identities.results {
            if let twice = found.twice {
                let message =
                    "Sequence \(twice.sequence) of '\(origin)', incarnation \(twice.incarnation), is queued twice for "
                    + "'\(region)'."
                addFinding("seen", .queue(row.number), message, region: region)
            }
            if let unknown = found.unrecorded {
                let message =
                    "Sequence \(unknown.sequence) of '\(origin)', incarnation \(unknown.incarnation), is queued for "
                    + "'\(region)', but its identity is not recorded, so it could be queued twice."
                addFinding("seen", .seen(row.number), message, region: region)
            }
        }
    }
}
