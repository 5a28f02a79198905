internal import ReplayFormat

/// Deletes old request IDs and their results.
///
/// The tables have no index on the time, and creating one would block the writes of an existing database. So the sweep
/// cycles through the primary key in short transactions.
struct RequestExpiry {
    private static let chunkRows: UInt64 = 1000
    /// How many rows are examined for each new one, which keeps the expired rows below about a quarter of the table.
    private static let rowsPerWrite: UInt64 = 4

    private let connection: WALConnection
    /// The last ID that was examined; empty at the start of the table.
    private var cursor = ""
    private var indexAtLastSweep: UInt64?

    init(_ connection: WALConnection) { self.connection = connection }

    /// Examines the next part of the table, and deletes the rows that were stored before `time`.
    mutating func sweep(before time: Int64) async throws {
        let applied = try await connection.readCursor().position.index
        var chunks = 1 + (applied - min(applied, indexAtLastSweep ?? applied)) / (Self.chunkRows / Self.rowsPerWrite)
        indexAtLastSweep = applied
        repeat {
            let (last, deleted) = try await connection.transaction { [cursor] in
                try await Self.deleteChunk(after: cursor, before: time, in: $0)
            }
            cursor = last ?? ""
            // Keep going while most rows are expired, as they are when a retention is first set.
            if deleted < Self.chunkRows / 2 { chunks -= 1 }
        } while chunks > 0 && !cursor.isEmpty && !Task.isCancelled
    }

    /// Returns the last ID of the chunk, which is nil at the end of the table, and the number of deleted IDs.
    private static func deleteChunk(after cursor: String, before time: Int64, in transaction: WALTransaction)
        async throws -> (last: String?, deleted: Int)
    {
        let (connection, dialect) = (transaction.connection, transaction.dialect)
        var condition = "id_base64 > \(dialect.literal(cursor))"
        let last = try await connection.query(
            "SELECT id_base64 FROM holdfast_requests WHERE \(condition) ORDER BY 1 LIMIT 1 OFFSET \(chunkRows - 1)"
        ).first
        if let last { condition += " AND id_base64 <= \(dialect.literal(last))" }
        condition += " AND seen_ms < \(time) AND \(transaction.isOpenCondition)"
        try await connection.query("DELETE FROM holdfast_results WHERE \(condition)")
        return (
            last, try await connection.query("DELETE FROM holdfast_requests WHERE \(condition) RETURNING 'x'").count
        )
    }
}
