private import HoldfastBytes
internal import ReplayFormat

/// A log entry that the application's function has applied, and the result that it returned.
struct AppliedRequest: Sendable {
    let entry: WALEntry
    let result: [UInt8]?

    fileprivate var id: String { base64Text(Array(entry.write.clock[WALEntry.requestOffset...])) }
}

// The IDs and the results of the requests that a database has applied. The results have a table of their own, so that
// earlier releases and the outbox can keep using the table of IDs.

extension WALTransaction {
    static let resultSchema = """
        CREATE TABLE IF NOT EXISTS holdfast_results (
            id_base64 TEXT PRIMARY KEY, seen_ms BIGINT NOT NULL, result_base64 TEXT NOT NULL
        )
        """
    /// A statement takes no further result once it has this size; older versions of SQLite allow 1,000,000 bytes.
    private static let statementBytes = 256 << 10

    /// Records the request IDs and the results of applied entries.
    func record(_ applied: [AppliedRequest]) async throws {
        let now = connection.time.wallMilliseconds
        // A batch has an ID twice if it expired in the primary in between. The later request counts.
        let latest = Dictionary(applied.map { ($0.id, $0.result) }) { $1 }
        var lists: [String] = []
        for case (let id, let result?) in latest {
            let row = "('\(id)', \(now), '\(base64Text(result))')"
            if lists.last?.utf8.count ?? .max < Self.statementBytes {
                lists[lists.count - 1] += ", " + row
            } else {
                lists.append(row)
            }
        }
        for list in lists { try await upsert(list, into: "holdfast_results", ["seen_ms", "result_base64"]) }
        for list in valueLists(latest.keys.map { "('\($0)', \(now))" }) {
            // Without results, the service needs only the privilege to insert.
            try await upsert(list, into: "holdfast_requests", ["seen_ms"], replaces: connection.backend.storesResults)
        }
    }

    private func upsert(_ rows: String, into table: String, _ columns: [String], replaces: Bool = true) async throws {
        let update = "UPDATE SET " + columns.map { "\($0) = excluded.\($0)" }.joined(separator: ", ")
        try await connection.query(
            """
            INSERT INTO \(table) (id_base64, \(columns.joined(separator: ", ")))
            SELECT * FROM (VALUES \(rows)) AS applied WHERE \(isOpenCondition)
            ON CONFLICT (id_base64) DO \(replaces ? update : "NOTHING")
            """
        )
    }
}

extension WALConnection {
    /// Returns the confirmations of those requests that the database has applied, by the bytes of their IDs.
    ///
    /// The caller must hold the connection. `index` is the database's log index.
    func confirmations(of requests: [String], at index: UInt64) async throws
        -> [[UInt8]: ReplicatedDatabase.Confirmation]
    {
        let source =
            backend.storesResults
            ? "|| coalesce(' ' || result_base64, '') FROM holdfast_requests LEFT JOIN holdfast_results USING (id_base64, seen_ms)"
            : "FROM holdfast_requests"
        var found: [[UInt8]: ReplicatedDatabase.Confirmation] = [:]
        for list in valueLists(requests.map { "'\(base64Text(Array($0.utf8)))'" }) {
            for row in try await query("SELECT id_base64 \(source) WHERE id_base64 IN (\(list))") {
                let fields = row.split(separator: " ", omittingEmptySubsequences: false).map { Array($0.utf8) }
                    .compactMap { base64Bytes($0.span) }
                guard let id = fields.first else { continue }
                found[id] = .init(index: index, result: fields.dropFirst().first, isRepeated: true)
            }
        }
        return found
    }
}
