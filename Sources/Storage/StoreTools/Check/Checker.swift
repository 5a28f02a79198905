internal import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The state of one store check: runs the checks for a level against a snapshot, and collects their findings.
struct Checker {
    let level: StoreCheck.Level
    let codec: FrameCodec
    var report = StoreCheck.Report()
    /// The counts of dropped and lost entries in the table `lost`, by queue number.
    private(set) var ledger: [UInt32: Departures] = [:]

    struct Departures {
        var dropped: UInt64 = 0
        var lost: UInt64 = 0
        var ranges: [QueueWalk.LostRange] = []
    }

    mutating func addFinding(
        _ code: String,
        _ table: Table,
        _ message: String,
        region: RegionID? = nil,
        positions: ClosedRange<UInt64>? = nil,
        severity: StoreCheck.Severity = .error,
        action: String = "Keep a copy of the store. Then restore it from a replica or a backup, or continue without "
            + "the damaged data."
    ) {
        report.findings.append(
            StoreCheck.Finding(
                code: code,
                severity: severity,
                region: region,
                first: positions?.lowerBound,
                last: positions?.upperBound,
                table: table.name,
                message: message.hasSuffix(".") ? message : message + ".",
                action: action
            )
        )
    }

    /// Records a `damaged` error as a finding, and rethrows any other error, which aborts the check.
    mutating func addDamage(
        _ error: HoldfastError,
        code: String,
        table: Table,
        region: RegionID? = nil
    ) throws(HoldfastError) {
        guard error.code == .damaged else { throw error }
        addFinding(code, table, error.message, region: error.region ?? region)
    }

    mutating func check(_ view: borrowing StoreView) throws(HoldfastError) {
        let rows = try regionRows(view)
        report.regions = rows.count
        try checkRules(view, rows)
        try checkLedger(view, rows)
        try checkController(view, rows.map(\.0))
        try checkHistory(view)
        try checkCrossReferences(view, rows)
        for (region, row) in rows {
            checkCounters(region, row)
            try checkQueue(view, region, row)
            if level != .quick { try checkDeadLetters(view, region, row) }
        }
        if level != .quick {
            try checkDictionaries(view)
            try checkRows(of: [.superblock, .raft], view)
            try checkNothingExtra(view, rows.map(\.1.number))
        }
        try checkOpening(view)
    }

    /// Reports errors with which a writer would refuse to open the store, unless other findings already explain them.
    private mutating func checkOpening(_ view: borrowing StoreView) throws(HoldfastError) {
        guard report.isClean else { return }
        do throws(HoldfastError) {
            try view.verifyRowsAreNewest()
            _ = try view.totalLimits()
        } catch {
            try addDamage(error, code: "refused", table: .controller)
        }
    }

    private mutating func regionRows(_ view: borrowing StoreView) throws(HoldfastError) -> [(RegionID, RegionRow)] {
        var rows: [(RegionID, RegionRow)] = []
        try view.read(.regions) { (key, value) throws(FormatError) in
            rows.append(try RegionRow.read(key, value))
        } refuse: { key, error in
            let region = RegionID(utf8: key)
            addFinding("row", .regions, "The row of region '\(region?.rawValue ?? "?")': \(error)", region: region)
        }
        return rows
    }

    private mutating func checkLedger(
        _ view: borrowing StoreView,
        _ rows: [(RegionID, RegionRow)]
    ) throws(HoldfastError) {
        let queues = Dictionary(rows.map { ($0.1.number, $0) }) { first, _ in first }
        try view.read(.lost) { (key, value) throws(FormatError) in
            var (place, row) = try LostRow.read(key, value)
            // The damaged block's bytes are large, and no check needs them.
            row.block = []
            switch row.reason {
            case .dropped, .expired, .discarded, .deleted:
                ledger[place.queue, default: Departures()].dropped &+= row.entries
            case .damaged, .missing: ledger[place.queue, default: Departures()].lost &+= row.entries
            case .removed, .parked, .moved: break
            }
            ledger[place.queue, default: Departures()].ranges.append((place.first, place.last, row))
            checkLostRange(place, reason: row.reason, queue: queues[place.queue], nextQueue: view.superblock.nextQueue)
        } refuse: { _, error in
            addFinding("row", .lost, "A row of the table 'lost': \(error)")
        }
    }

    /// Checks that a lost range belongs to an existing or removed queue, and covers only positions that were assigned.
    private mutating func checkLostRange(
        _ place: LostKey,
        reason: LostRow.Reason,
        queue: (RegionID, RegionRow)?,
        nextQueue: UInt32
    ) {
        let what = "The table 'lost' lists positions \(place.first) to \(place.last) of region '\(place.region)'"
        if let (region, row) = queue {
            if region != place.region {
                addFinding("lost", .lost, "\(what) in queue \(place.queue), which belongs to '\(region)'.")
            } else if place.last >= row.nextPosition {
                addFinding("lost", .lost, "\(what), but its last position is \(row.nextPosition - 1).", region: region)
            } else if reason == .removed {
                addFinding("lost", .lost, "\(what) as removed with the region, but the region exists.", region: region)
            }
        } else if place.queue >= nextQueue {
            addFinding("lost", .lost, "\(what) in queue \(place.queue), but the next free number is \(nextQueue).")
        }
    }

    private mutating func checkController(_ view: borrowing StoreView, _ regions: [RegionID]) throws(HoldfastError) {
        try view.scan(.controller) { (key, value) throws(HoldfastError) in
            guard let region = Key.replaySettingsRegion(key) else { return true }
            do throws(FormatError) {
                let fields = try Row.open(value, key: key, in: .controller)
                _ = try ReplaySettings(decoding: fields.span)
            } catch {
                let message =
                    "The replay settings of region '\(region)' are damaged: \(error.description). Its "
                    + "replay has stopped."
                let action =
                    "Set them again: 'holdfast region replay STORE --region \(region)' with at least one setting."
                addFinding("settings", .controller, message, region: region, action: action)
            }
            return true
        }
        if try view.hasNoDeployment() { return }
        do throws(HoldfastError) {
            let snapshot = try MachineRows.load(regions, rows: try view.machineRows())
            do throws(FailoverError) {
                _ = try FailoverMachine(restoring: snapshot)
            } catch {
                addFinding("controller", .controller, error.message)
            }
        } catch {
            guard error.code == .damaged else { throw error }
            addFinding("controller", .controller, error.message)
        }
    }

    private mutating func checkHistory(_ view: borrowing StoreView) throws(HoldfastError) {
        guard level != .quick else { return }
        var next: UInt64?
        var isWhole = true
        try view.read(.history) { (key, value) throws(FormatError) in
            let (number, _) = try EventRow.read(key, value)
            if let next, next != number {
                addFinding("history", .history, "Events \(next) to \(number - 1) are missing.")
            }
            next = number &+ 1
        } refuse: { _, error in
            isWhole = false
            addFinding("row", .history, "An event: \(error)")
        }
        // If the event counter is unreadable, the check of the controller's rows reports it.
        guard isWhole, let next, let state = try? view.historyState() else { return }
        if next != state.next {
            addFinding("history", .history, "The last event is \(next &- 1), but should be \(state.next &- 1).")
        }
        let key = Key.controller(ControllerRows.Name.configuration.rawValue)
        guard let fields = try? view.controllerRow(key),
            let capacity = try? ControllerRows.configuration(decoding: fields.span).historyCapacity
        else { return }
        let count = try view.count(.history)
        if count > capacity {
            addFinding("history", .history, "The history has \(count) events, but its capacity is \(capacity).")
        }
    }

    private mutating func checkCounters(_ region: RegionID, _ row: RegionRow) {
        if !row.isBalanced {
            let message =
                "The counters of region '\(region)' do not balance: accepted \(row.counters.accepted), queued "
                + "\(row.entries), acknowledged \(row.counters.acknowledged), drained \(row.counters.drained), dropped "
                + "\(row.counters.dropped), dead \(row.counters.dead), lost \(row.counters.lost)."
            addFinding("ledger", .regions, message, region: region)
        }
        let noted = ledger[row.number] ?? Departures()
        if noted.dropped != row.counters.dropped || noted.lost != row.counters.lost {
            let message =
                "The table 'lost' lists \(noted.dropped) dropped and \(noted.lost) lost entries of region '\(region)', "
                + "but the region's row counts \(row.counters.dropped) and \(row.counters.lost)."
            addFinding("ledger", .lost, message, region: region)
        }
        let used = row.nextPosition &- row.startPosition
        if used != row.counters.accepted &+ row.counters.retried {
            let message =
                "Region '\(region)' has used \(used) positions, for \(row.counters.accepted) accepted "
                + "entries and \(row.counters.retried) retried dead letters."
            addFinding("positions", .regions, message, region: region)
        }
        guard row.needsResync else { return }
        for range in noted.ranges where ![.removed, .parked, .moved].contains(range.row.reason) {
            addFinding(
                "lost",
                .lost,
                "\(range.row.entries) entries of region '\(region)' left the queue without being delivered: "
                    + "\(range.row.reason.name).",
                region: region,
                positions: range.first...range.last,
                severity: .warning,
                action: "Resynchronise the region, with \(ResyncAdvice.reference)."
            )
        }
    }

    // MARK: Queues

    private mutating func checkQueue(
        _ view: borrowing StoreView,
        _ region: RegionID,
        _ row: RegionRow
    ) throws(HoldfastError) {
        let table = Table.queue(row.number)
        guard view.has(table) else {
            return addFinding("table", table, "The queue of region '\(region)' has no table.", region: region)
        }
        let isFull = level != .quick
        let seen = isFull ? try checkSeen(view, region, row) : [:]
        var walk = QueueWalk(region: region, row: row, ranges: ledger[row.number]?.ranges ?? [], seen: seen)
        let (count, codec) = (try view.count(table), codec)
        var index: UInt64 = 0
        try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
            walk.checkBlock(block, decodes: isFull, codec: codec)
            index += 1
            StoreProgress.report(.check, index, of: UInt64(clamping: count))
            return isFull
        }
        // The quick level reads the first and the last block, which is enough to find positions missing at either end.
        if !isFull, count > 1 {
            var last: [UInt8] = []
            try view.scanKeys(table) { (key) throws(HoldfastError) in
                last = key
                return true
            }
            try view.forEachBlock(of: row.number, from: (try? Key.number(from: last.span)) ?? .max) {
                (block) throws(HoldfastError) in
                walk.checkBlock(block, decodes: false, codec: codec)
                return false
            }
        }
        walk.finish(isFull: isFull, blocks: count)
        report.blocks += count
        report.entries &+= row.entries
        for finding in walk.findings {
            addFinding(finding.code, table, finding.message, region: region, positions: finding.positions)
        }
        check(walk.identities, region, row)
    }

    private mutating func checkDeadLetters(
        _ view: borrowing StoreView,
        _ region: RegionID,
        _ row: RegionRow
    ) throws(HoldfastError) {
        let table = Table.dead(row.number)
        let parked = (ledger[row.number]?.ranges ?? []).lazy.filter(\.row.isRemoval)
        let gaps = QueueGaps(row: row, noted: parked.map { $0.first...$0.last })
        var dead = 0
        try view.read(table) { (key, value) throws(FormatError) in
            dead += 1
            let (position, _) = try DeadRow.read(key, value, in: table)
            if position >= row.headPosition, !gaps.areRecorded(position...position) {
                addFinding("dead", table, "The dead letter at \(position) is also queued.", region: region)
            }
        } refuse: { _, error in
            addFinding("row", table, "A dead letter of region '\(region)': \(error)", region: region)
        }
        if UInt64(dead) != row.counters.dead {
            let message = "\(dead) dead letters were found, but the region's row counts \(row.counters.dead)."
            addFinding("dead", .dead(row.number), message, region: region)
        }
    }

    /// Checks the checksums of tables whose rows no other check reads.
    private mutating func checkRows(of tables: [Table], _ view: borrowing StoreView) throws(HoldfastError) {
        for table in tables {
            try view.read(table) { (key, value) throws(FormatError) in
                _ = try Row.open(value, key: key, in: table)
            } refuse: { _, error in
                addFinding("row", table, "A row of '\(table.name)': \(error)")
            }
        }
    }

    /// Checks that the tables of queues that no longer belong to a region are empty.
    private mutating func checkNothingExtra(_ view: borrowing StoreView, _ numbers: [UInt32]) throws(HoldfastError) {
        let known = Set(numbers)
        for table in view.tables {
            switch table {
            case .queue(let number), .seen(let number), .dead(let number):
                let count = try view.count(table)
                if !known.contains(number), count > 0 {
                    addFinding("extra", table, "The table '\(table.name)' belongs to no region, but has \(count) rows.")
                }
            default: break
            }
        }
    }
}

extension StoreView {
    /// Calls `body` with each key and value of a table, and `refuse` with the error for each damaged row.
    func read(
        _ table: Table,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) -> Void,
        refuse: (_ key: [UInt8], _ error: FormatError) -> Void
    ) throws(HoldfastError) {
        try scan(table) { (key, value) throws(HoldfastError) in
            do throws(FormatError) { try body(key, value) } catch { refuse(key, error) }
            return true
        }
    }

    /// Calls `body` with each key and value of a table, and throws at the first damaged row.
    func readAll(
        _ table: Table,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) -> Void
    ) throws(HoldfastError) {
        try scan(table) { (key, value) throws(HoldfastError) in
            try format("A row of '\(table.name)'") { () throws(FormatError) in try body(key, value) }
            return true
        }
    }
}
