private import HoldfastBytes
private import RegionFailover
package import ReplayFormat
package import ReplayStore

/// The rows of a table that one transaction has read for a dump.
struct DumpedTable: Sendable {
    let table: Table
    var rows: [(key: [UInt8], value: [UInt8])] = []
    /// The key of the first row that was not read; nil if none is left.
    var nextKey: [UInt8]?
}

extension StoreView {
    /// Reads every table other than the queues, but only about `letterBytesMax` of the dead letters.
    func dumpedTables(letterBytesMax: Int) throws(HoldfastError) -> [DumpedTable] {
        let letterTables = Set(try regionRows().map { Table.dead($0.1.number) })
        var letterBudget = letterBytesMax
        var unlimited = Int.max
        return try tables.filter(\.hasRows).map { (table) throws(HoldfastError) in
            try letterTables.contains(table) ? dump(table, budget: &letterBudget) : dump(table, budget: &unlimited)
        }
    }

    /// Reads and verifies rows from `start` on, until their bytes have used up `budget`.
    fileprivate func dump(_ table: Table, from start: [UInt8] = [], budget: inout Int) throws(HoldfastError)
        -> DumpedTable
    {
        var part = DumpedTable(table: table)
        try scan(table, from: start) { (key, value) throws(HoldfastError) in
            // Verify the first unread row too, because the next scan seeks its key.
            _ = try format("A row of '\(table.name)'") { () throws(FormatError) in
                try Row.open(value, key: key, in: table)
            }
            guard budget > 0 else {
                part.nextKey = key
                return false
            }
            part.rows.append((key, value.array))
            budget -= key.count + value.count
            return true
        }
        return part
    }
}

extension StoreReader {
    /// Calls `body` with every row that the store had when `header` was read, in its stored form.
    ///
    /// Most dead letters are read only now, in short transactions. A dead letter never changes, and the header shows
    /// which ones were parked later, so the result is still that of one commit.
    ///
    /// - Throws: `inUse` if dead letters have left the store before they were read, and the errors of `body`.
    package func forEachRow(
        of header: DumpHeader,
        _ body: (_ table: Table, _ key: [UInt8], _ value: [UInt8]) throws -> Void
    ) throws {
        for var part in header.tables {
            let table = part.table
            for (key, value) in part.rows { try body(table, key, value) }
            guard part.nextKey != nil, let queue = header.regions.first(where: { table == .dead($0.queue) }),
                let counters = header.regionRows[queue.region]?.counters
            else { continue }
            var count = UInt64(part.rows.count)
            while let start = part.nextKey, count < counters.dead {
                part = try withSnapshot { (view) throws(HoldfastError) in
                    var budget = view.readBytes
                    return try view.dump(table, from: start, budget: &budget)
                }
                for (key, value) in part.rows where queue.wasAlreadyParked(key) {
                    try body(table, key, value)
                    count += 1
                }
            }
            if count != counters.dead { throw try missingDeadLettersError(of: queue, counters, found: count).at(path) }
        }
    }

    /// The error for a dump that has not found the dead letters that its header counts.
    private func missingDeadLettersError(of queue: DumpHeader.Region, _ before: RegionRow.Counters, found: UInt64)
        throws(HoldfastError) -> HoldfastError
    {
        let region = queue.region
        let row = try withSnapshot { (view) throws(HoldfastError) in try view.regionRow(region) }
        if let row, row.number == queue.queue, row.counters.retried == before.retried,
            row.counters.dropped == before.dropped
        {
            return .damaged(
                "Region \(region): \(found) dead letters were found, but its row counts \(before.dead). The dump ends "
                    + "here. Keep a copy of the store, and run 'holdfast check --level deep'."
            )
        }
        return HoldfastError(
            code: .inUse,
            message:
                "Region \(region): dead letters were retried or removed during the dump, before they were read. The "
                + "dump ends here, because it would lack them. Run it again; or stop the writer and use --consistent; "
                + "or dump a copy made by 'holdfast backup'.",
            region: region
        )
    }
}

extension DumpHeader.Region {
    /// Whether the dead letter with this key had already left the queue when the header was read.
    fileprivate func wasAlreadyParked(_ key: [UInt8]) -> Bool {
        guard let position = try? Key.number(from: key.span) else { return false }
        return position < head || gaps?.areRecorded(position...position) == true
    }
}
