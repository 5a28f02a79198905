private import HoldfastBytes
private import HoldfastPlatform
public import ReplayFormat
internal import ReplayStore

/// The deduplication table: the IDs of the client requests that a database has applied, whichever region accepted them.
enum RequestTable {
    static let schema =
        "CREATE TABLE IF NOT EXISTS holdfast_requests (id_base64 TEXT PRIMARY KEY, seen_ms BIGINT NOT NULL)"

    /// The prefix of a write's `clock` field that marks the rest as a request ID.
    private static let mark = Array("holdfast-request:".utf8)
    private static let bytesMax = 255

    /// Encodes a request ID as the `clock` field of its write.
    static func clock(of request: String) throws(HoldfastError) -> [UInt8] {
        try check(request)
        return mark + request.utf8
    }

    static func check(_ request: String) throws(HoldfastError) {
        guard (1...bytesMax).contains(request.utf8.count) else {
            throw .invalid(
                field: "request",
                "A request ID must have 1 to \(bytesMax) bytes; this one has \(request.utf8.count). Nothing was saved."
            )
        }
    }

    /// The SQL statements that record the request IDs found in the `clock` fields of writes, and return the IDs that
    /// were not in the table yet; a `clock` without a request ID is ignored.
    static func statementsToClaimIDs(_ clocks: [[UInt8]]) -> [String] {
        let now = System.wallMilliseconds
        // Insert the IDs in sorted order, so that two transactions cannot deadlock.
        let rows = Set(clocks.compactMap(id)).sorted().map { "('\($0)', \(now))" }
        return valueLists(rows).map { values in
            """
            INSERT INTO holdfast_requests (id_base64, seen_ms) VALUES \(values)
            ON CONFLICT (id_base64) DO NOTHING RETURNING id_base64
            """
        }
    }

    /// Deduplicates writes: keeps those without a request ID, and the first write for each ID in `claimed`.
    ///
    /// `claimed` has the IDs, in base64, that this transaction has newly inserted into the table.
    static func deduplicated(_ writes: [OutstandingWrite], claimed: [String]) -> [OutstandingWrite] {
        var claimed = Set(claimed)
        return writes.filter { write in id(write.clock).map { claimed.remove($0) != nil } ?? true }
    }

    private static func id(_ clock: [UInt8]) -> String? { request(in: clock).map { base64Text(Array($0)) } }

    /// Extracts the request ID from the clock of an outbox write or of a log entry.
    fileprivate static func request(in clock: [UInt8]) -> ArraySlice<UInt8>? {
        if clock.starts(with: mark) { return clock[mark.count...] }
        return clock.starts(with: WALEntry.clockPrefix) ? clock.dropFirst(WALEntry.requestOffset) : nil
    }
}

extension OutstandingWrite {
    /// The ID of the client's request, if `OutboxTable.save` or a ``ReplicatedDatabase`` created this write.
    ///
    /// The ID is stored in ``clock``.
    public var request: String? { RequestTable.request(in: clock).map { String(decoding: $0, as: UTF8.self) } }

    /// Whether ``clock`` has something by which a receiver can order the write; a request ID is no version.
    var hasVersion: Bool { !clock.isEmpty && RequestTable.request(in: clock) == nil }
}
