private import HoldfastBytes
private import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Checks for the format rules that decoding a row does not enforce, and for consistency between rows.

extension Checker {
    /// Checks the format rules of all tables except the queues and their deduplication tables.
    ///
    /// The quick level skips the tables that can be large.
    mutating func checkRules(_ view: borrowing StoreView, _ rows: [(RegionID, RegionRow)]) throws(HoldfastError) {
        checkQueueNumbers(view, rows)
        try checkControllerRegions(view, rows.map(\.0))
        var tables: [Table] = [.superblock, .regions, .lost, .controller]
        if level != .quick { tables += [.history] + rows.map { .dead($0.1.number) } }
        if level != .quick, isLiveReplica(view.superblock) { tables.append(.raft) }
        for table in tables {
            guard view.has(table) else { continue }
            try view.read(table) { (key, value) throws(FormatError) in
                // Skip a row with a wrong checksum: the check that decodes its table reports that.
                if let fields = try? Row.open(value, key: key, in: table) {
                    try RowRules.check(key, fields, in: table)
                }
            } refuse: { key, error in
                let region = table == .regions ? RegionID(utf8: key) : nil
                addFinding("row", table, "A row of '\(table.name)': \(error)", region: region)
            }
        }
        guard level != .quick else { return }
        try checkDictionaryCopies(view)
        try checkClientSessions(view)
    }

    /// Checks that each queue's number is unique and below the next free queue number, and that no table is missing.
    private mutating func checkQueueNumbers(_ view: borrowing StoreView, _ rows: [(RegionID, RegionRow)]) {
        let next = view.superblock.nextQueue
        var owners: [UInt32: RegionID] = [:]
        for (region, row) in rows {
            if let other = owners.updateValue(region, forKey: row.number) {
                addFinding(
                    "number",
                    .regions,
                    "The regions '\(other)' and '\(region)' have the same queue.",
                    region: region
                )
            }
            if row.number >= next {
                let message = "Region '\(region)' has queue \(row.number), but the next free number is \(next)."
                addFinding("number", .superblock, message, region: region)
            }
        }
        for case .queue(let number) in view.tables where number == 0 || number >= next && owners[number] == nil {
            addFinding(
                "number",
                .queue(number),
                "A table exists for queue \(number), but the next free number is \(next)."
            )
        }
        let fixed: [Table] = [.regions, .lost, .controller, .history, .dictionaries, .raft]
        for table in fixed + rows.map({ .seen($0.1.number) }) where !view.has(table) {
            addFinding("table", table, "The table '\(table.name)' is missing.")
        }
        let id = view.superblock.store
        if view.superblock.mode == .local, id.high >> 12 & 0xF != 4 || id.low >> 62 != 2 {
            addFinding("store", .superblock, "The store's identity \(id) is not a UUID of version 4.")
        }
        do throws(HoldfastError) {
            try QueueLimits.checkShares(Dictionary(rows.map { ($0.0, $0.1.limits) }) { first, _ in first })
        } catch {
            addFinding("limits", .regions, error.message)
        }
    }

    /// Checks that the controller has rows only for regions of the store.
    private mutating func checkControllerRegions(_ view: borrowing StoreView, _ regions: [RegionID])
        throws(HoldfastError)
    {
        let known = Set(regions)
        try view.scanKeys(.controller) { (key) throws(HoldfastError) in
            guard key.first != UInt8(ascii: "m"), let region = RegionID(utf8: Array(key.dropFirst())),
                !known.contains(region)
            else { return true }
            addFinding(
                "controller",
                .controller,
                "The controller has a row for region '\(region)', which the store does not have."
            )
            return true
        }
    }

    /// Checks that both copies of each dictionary are equal.
    private mutating func checkDictionaryCopies(_ view: borrowing StoreView) throws(HoldfastError) {
        var known: (number: UInt32, bytes: [UInt8])?
        try view.scan(.dictionaries) { (key, value) throws(HoldfastError) in
            guard let (number, _, bytes) = try? DictionaryRow.read(key, value) else { return true }
            if let known, known.number == number, known.bytes != bytes {
                addFinding("dictionary", .dictionaries, "The copies of dictionary \(number) differ.")
            }
            known = (number, bytes)
            return true
        }
    }

    /// Checks each copy of each dictionary, and that no copy is missing.
    mutating func checkDictionaries(_ view: borrowing StoreView) throws(HoldfastError) {
        var copies: [UInt32: Int] = [:]
        try view.read(.dictionaries) { (key, value) throws(FormatError) in
            let (number, _, _) = try DictionaryRow.read(key, value)
            guard codec.knows(dictionary: number) else { throw FormatError("zstd does not accept it") }
            copies[number, default: 0] += 1
        } refuse: { _, error in
            addFinding("row", .dictionaries, "A copy of a dictionary: \(error)")
        }
        for (number, count) in copies.sorted(by: { $0.key < $1.key }) where count < Int(DictionaryRow.copies) {
            let message =
                "One copy of dictionary \(number) is missing or damaged. The other one is undamaged, and is used."
            let action = "Run 'holdfast compact', which writes both copies again."
            addFinding("dictionary", .dictionaries, message, severity: .warning, action: action)
        }
    }

    /// Checks that the regions, the history and the dead letters agree with the rows that list or count them.
    ///
    /// The history and the dead letters are checked here only at the quick level, because the other levels read them in
    /// full.
    mutating func checkCrossReferences(_ view: borrowing StoreView, _ rows: [(RegionID, RegionRow)])
        throws(HoldfastError)
    {
        do throws(HoldfastError) {
            try view.verifyRegions(rows.map(\.0))
        } catch {
            try addDamage(error, code: "regions", table: .regions)
        }
        guard level == .quick else { return }
        do throws(HoldfastError) { try view.verifyHistory() } catch {
            try addDamage(error, code: "history", table: .history)
        }
        for (region, row) in rows {
            do throws(HoldfastError) {
                try view.verifyDeadLetters(region, row)
                // A complete scan verifies the number of keys against LMDB's count for the table.
                try view.scanKeys(.dead(row.number)) { _ in true }
            } catch {
                try addDamage(error, code: "dead", table: .dead(row.number), region: region)
            }
        }
    }

    // MARK: The replicated log

    /// Whether the store is a live replica, which is the case if its identity is derived from its replicated log.
    ///
    /// A load, a restore or a recovery assigns a new identity. No replica opens such a store, so its table `raft` is
    /// unused.
    private func isLiveReplica(_ superblock: Superblock) -> Bool {
        guard case .replicated(let cluster) = superblock.mode else { return false }
        let hash = XXH3.hash128((Array("holdfast replica ".utf8) + cluster).span)
        return superblock.store == StoreID(high: hash.high, low: hash.low)
    }

    /// Checks that a replica's client sessions are consistent with the last applied log entry.
    private mutating func checkClientSessions(_ view: borrowing StoreView) throws(HoldfastError) {
        if view.superblock.mode == .local {
            let count = try view.count(.raft)
            if count > 0 {
                addFinding(
                    "raft",
                    .raft,
                    "The store is not a replica, but has \(count) rows of a replicated log."
                )
            }
        }
        guard isLiveReplica(view.superblock) else { return }
        var found = LogRows()
        try view.scan(.raft) { (key, value) throws(HoldfastError) in
            // Rows that cannot be read are reported elsewhere.
            if let fields = try? Row.open(value, key: key, in: .raft) { try? found.addRow(key, fields) }
            return true
        }
        for contradiction in found.contradictions { addFinding("raft", .raft, contradiction) }
    }
}
