private import HoldfastBytes

extension WALTransaction {
    /// The rows of a table are counted up to this number, so that a large database does not delay the start.
    private static let countedRowsMax = 10_000

    /// The tag for index 0, which stands for the rows that the database had before its first entry; 0 without rows.
    ///
    /// Databases get the same tag if their tables have the same numbers of rows. More rows give a higher tag, so the log
    /// continues from the fullest database, and marks the others, even if those have the rows of a migration tool.
    func tagOfExistingRows() async throws -> UInt64 {
        let excluded = connection.backend.excludedFromComparison
        var (total, counts): (UInt64, [UInt8]) = (0, [])
        try await connection.query("SAVEPOINT holdfast_count")
        for table in try await catalog.tables().sorted(by: { $0.name < $1.name })
        where !table.isVirtual && !excluded.contains(table.name) {
            let statement =
                "SELECT CAST(count(*) AS TEXT) FROM (SELECT 1 FROM \(table.sql) LIMIT \(Self.countedRowsMax)) AS part"
            do {
                guard let count = try await connection.inspect(statement).first.flatMap({ UInt64($0) }), count > 0
                else { continue }
                total += count
                counts += table.name.utf8 + [UInt8](bigEndian: count)
            } catch {
                // The service need not be allowed to read every table.
                guard await !connection.cause(of: error).isTransient else { throw error }
                try await connection.query("ROLLBACK TO SAVEPOINT holdfast_count")
            }
        }
        // The tag must fit into a signed 64-bit column.
        return total == 0 ? 0 : min(total, 1 << 30) << 32 | XXH3.hash64(counts.span) >> 32
    }
}
