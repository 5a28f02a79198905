private import HoldfastPlatform
internal import ReplayFormat

// A region's side of the comparison. The lock on the position row keeps the rows at one position of the log.

extension WALTransaction {
    /// A sample takes no further range once it has this size.
    ///
    /// A sink reads only 64 KiB of a response. The rest is a margin for the last range, the end keys and the encoding.
    private static let sampleBytes = 16 << 10
    private static let extraTablesMax = 16

    /// Chooses the next ranges, and computes their checksums.
    func sample(_ scan: RowScan) async throws -> RowSample {
        let (began, excluded) = (connection.time.elapsedMilliseconds, connection.backend.excludedFromComparison)
        var sample = RowSample(position: cursor.position, firstTable: scan.cursor.table, excluded: excluded)
        var tables = try await beginSample(sample)[...]
        var (after, bytes) = (tables.first?.name == scan.cursor.table ? scan.cursor.after : nil, 0)
        sample.endKeys = after == nil ? [] : scan.endKeys
        while let table = tables.first {
            var range = RowSample.Range(table: table.name)
            let skipped = try await reasonForSkipping {
                let ranges = try await TableRanges(table, excluding: excluded, in: self)
                if let key = after { after = try await ranges.skippingNewRows(after: key, ends: &sample.endKeys) }
                range = try await ranges.range(after: after)
            }
            range.skip(for: skipped)
            sample.ranges.append(range)
            after = range.through
            if after == nil { (tables, sample.endKeys) = (tables.dropFirst(), []) }
            bytes += range.encodedBytes
            if bytes >= Self.sampleBytes || connection.time.elapsedMilliseconds - began >= scan.milliseconds { break }
        }
        while sample.endKeys.joined().joined().count > Self.sampleBytes / 2 { sample.endKeys.removeLast() }
        sample.next = tables.first.map { ComparisonReport.Cursor(table: $0.name, after: after) }
        return try await finishSample(sample, since: began)
    }

    /// Computes the checksums of the primary's ranges; nil if this database is at another position.
    func sample(rangesOf primary: RowSample) async throws -> RowSample? {
        guard cursor.position == primary.position else { return nil }
        let began = connection.time.elapsedMilliseconds
        // Names from the message only select among this database's own tables, and never become SQL.
        let tables = try await beginSample(primary)
        var sample = primary
        for (index, range) in primary.ranges.enumerated() where range.checksum != nil || range.isUnreadable {
            var checksum = RowSample.Range.missingTableChecksum
            let skipped = try await reasonForSkipping {
                guard let table = tables.first(where: { $0.name == range.table }) else { return }
                let ranges = try await TableRanges(table, excluding: primary.excluded, in: self)
                // The primary has no end for a range that it cannot read, so find out only whether this database can.
                guard !range.isUnreadable else {
                    _ = try await ranges.range(after: range.after)
                    return
                }
                checksum = try await ranges.checksum(of: range)
            }
            sample.ranges[index].checksum = skipped == nil && !range.isUnreadable ? checksum : nil
            sample.ranges[index].skip(for: skipped)
        }
        let extra = tables.map(\.name).filter { name in
            primary.next.map { name < $0.table } ?? true && !primary.ranges.contains { $0.table == name }
        }
        sample.extraTables = Array(extra.prefix(Self.extraTablesMax))
        return try await finishSample(sample, since: began)
    }

    /// Prepares the transaction, and returns the tables from the start of a sample on, in the order of their names.
    private func beginSample(_ sample: RowSample) async throws -> [CatalogTable] {
        try await catalog.configureTransaction()
        try await connection.query("SAVEPOINT holdfast_sample")
        return try await catalog.tables().filter { $0.name >= sample.firstTable && !sample.excluded.contains($0.name) }
            .sorted { $0.name < $1.name }
    }

    /// Runs `body`, and returns its error, after which the transaction can still read other tables.
    private func reasonForSkipping(_ body: () async throws -> Void) async throws -> RowSample.Range.Skip? {
        do {
            try await body()
            return nil
        } catch {
            let isUnreadable =
                error is TableRanges.Skipped ? false : await connection.cause(of: error) != .contention
            try await connection.query("ROLLBACK TO SAVEPOINT holdfast_sample")
            return (error.summary, isUnreadable)
        }
    }

    private func finishSample(_ sample: RowSample, since began: Int64) async throws -> RowSample {
        // Outside the transaction, neither the lock nor the settings would have applied.
        try await checkOpen()
        var sample = sample
        sample.milliseconds = UInt32(clamping: connection.time.elapsedMilliseconds - began)
        return sample
    }
}

extension RowSample.Range {
    fileprivate typealias Skip = (reason: String, isUnreadable: Bool)

    fileprivate mutating func skip(for skip: Skip?) {
        skipReason = skip?.reason
        isUnreadable = skip?.isUnreadable ?? false
    }
}
