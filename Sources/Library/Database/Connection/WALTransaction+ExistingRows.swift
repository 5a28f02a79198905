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
        // With this setting, a query fails if a row security policy would hide rows, instead of counting too few.
        if dialect == .postgres { try await connection.query("SET LOCAL row_security = off") }
        try await connection.query("SAVEPOINT holdfast_count")
        for table in try await catalog.tables().sorted(by: { $0.name < $1.name })
        where !table.isVirtual && !excluded.contains(table.name) {
            let count = try await countRows(of: table)
            total += count
            if count > 0 { counts += table.name.utf8 + [UInt8](bigEndian: count) }
        }
        // The tag must fit into a signed 64-bit column.
        return total == 0 ? 0 : min(total, 1 << 30) << 32 | XXH3.hash64(counts.span) >> 32
    }

    private func countRows(of table: CatalogTable) async throws -> UInt64 {
        let rows = "SELECT 1 FROM \(table.sql) LIMIT \(Self.countedRowsMax)"
        do {
            let count = try await connection.inspect("SELECT CAST(count(*) AS TEXT) FROM (\(rows)) AS part")
            return count.first.flatMap { UInt64($0) } ?? 0
        } catch {
            guard await !connection.cause(of: error).isTransient else { throw error }
            try await connection.query("ROLLBACK TO SAVEPOINT holdfast_count")
            guard dialect == .postgres else { return 0 }
            // The service need not be allowed to read every row, but it can see whether the table has ever had one.
            let name = dialect.literal(String(table.sql.trimmingPrefix("ONLY ")))
            let isUsed = """
                SELECT 'x' FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace
                WHERE format('%I.%I', nspname, relname) = \(name) AND pg_relation_size(pg_class.oid) > 0
                """
            return UInt64(try await connection.inspect(isUsed).count)
        }
    }
}
