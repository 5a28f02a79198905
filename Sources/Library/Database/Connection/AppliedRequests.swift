private import HoldfastBytes
internal import ReplayFormat

/// A log entry that the application's function has applied, and the result that it returned.
struct AppliedRequest: Sendable {
    let entry: WALEntry
    let result: [UInt8]?

    fileprivate var id: String { base64Text(Array(entry.write.clock[WALEntry.requestOffset...])) }

    /// The value of the column `key_hash`, by which a reused ID is told from a retry.
    ///
    /// It does not cover the write's value, which can have new random numbers at each attempt.
    static func hash(ofKey key: [UInt8]) -> Int64 { Int64(XXH3.hash64(key.span) >> 1) }
}

/// What a database has recorded of a request.
struct KnownRequest: Sendable {
    /// Nil if a process has recorded the request without that column.
    let keyHash: Int64?
    let result: [UInt8]?

    /// Whether `request`, which has the same ID, is a retry.
    func isRepeated(by request: WALRequest) -> Bool { keyHash ?? request.keyHash == request.keyHash }
}

// The IDs and the results of the requests that a database has applied. The results have a table of their own, so that
// earlier releases and the outbox can keep using the table of IDs.

extension WALTransaction {
    static let requestSchema = """
        CREATE TABLE IF NOT EXISTS holdfast_requests (
            id_base64 TEXT PRIMARY KEY, seen_ms BIGINT NOT NULL, key_hash BIGINT
        )
        """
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
        let latest = Dictionary(applied.map { ($0.id, $0) }) { $1 }
        var lists: [String] = []
        for (id, request) in latest {
            guard let result = request.result else { continue }
            let row = "('\(id)', \(now), '\(base64Text(result))')"
            if lists.last?.utf8.count ?? .max < Self.statementBytes {
                lists[lists.count - 1] += ", " + row
            } else {
                lists.append(row)
            }
        }
        for list in lists { try await upsert(list, into: "holdfast_results", ["seen_ms", "result_base64"]) }
        let hasHashes = connection.hasKeyHashes
        let rows = latest.map {
            "('\($0)', \(now)\(hasHashes ? ", \(AppliedRequest.hash(ofKey: $1.entry.write.key))" : ""))"
        }
        let columns = hasHashes ? ["seen_ms", "key_hash"] : ["seen_ms"]
        for list in valueLists(rows) {
            // Without results, the service needs only the privilege to insert.
            try await upsert(list, into: "holdfast_requests", columns, replaces: connection.backend.storesResults)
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
    static let keyHashStatement = "ALTER TABLE holdfast_requests ADD COLUMN key_hash BIGINT"

    /// Returns those requests that the database has applied, by the bytes of their IDs.
    ///
    /// The caller must hold the connection.
    func known(among requests: [WALRequest]) async throws -> [[UInt8]: KnownRequest] {
        let hash = hasKeyHashes ? "coalesce(CAST(key_hash AS TEXT), '')" : "''"
        let source =
            backend.storesResults
            ? "|| coalesce(' ' || result_base64, '') FROM holdfast_requests LEFT JOIN holdfast_results USING (id_base64, seen_ms)"
            : "FROM holdfast_requests"
        var found: [[UInt8]: KnownRequest] = [:]
        for list in valueLists(requests.map { "'\(base64Text($0.idBytes))'" }) {
            for row in try await query("SELECT \(hash) || ' ' || id_base64 \(source) WHERE id_base64 IN (\(list))") {
                let words = row.split(separator: " ", omittingEmptySubsequences: false)
                let fields = words.dropFirst().map { Array($0.utf8) }.compactMap { base64Bytes($0.span) }
                guard let id = fields.first else { continue }
                found[id] = KnownRequest(keyHash: Int64(words[0]), result: fields.dropFirst().first)
            }
        }
        return found
    }

    /// Adds the column `key_hash` to the table of an outbox or of an earlier release, and returns whether it exists.
    ///
    /// The service may not own the table, and must not wait behind a backup for its lock.
    func addKeyHashes(_ dialect: SQLDialect) async throws -> Bool {
        let (lookup, change) =
            switch dialect {
            case .sqlite:
                (
                    "SELECT 'x' FROM pragma_table_info('holdfast_requests') WHERE name = 'key_hash'",
                    Self.keyHashStatement
                )
            case .postgres:
                (
                    "SELECT 'x' FROM pg_attribute WHERE attrelid = to_regclass('holdfast_requests') AND attname = 'key_hash'",
                    """
                    DO $$ BEGIN SET LOCAL lock_timeout = 1000; \(Self.keyHashStatement);
                    EXCEPTION WHEN insufficient_privilege OR lock_not_available OR duplicate_column THEN NULL; END $$
                    """
                )
            }
        guard try await query(lookup).isEmpty else { return true }
        try await query(change)
        return try await !query(lookup).isEmpty
    }
}
