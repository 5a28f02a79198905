private import HoldfastBytes
private import HoldfastPlatform
internal import ReplayFormat
package import ReplayStore

/// The deduplication table: the IDs of the client requests that a database has applied, whichever region accepted them.
package enum RequestTable {
    package static let schema =
        "CREATE TABLE IF NOT EXISTS holdfast_requests (id_base64 TEXT PRIMARY KEY, seen_ms BIGINT NOT NULL)"

    private static let bytesMax = 255

    /// Encodes a request ID as the `clock` field of its write.
    package static func clock(of request: String) throws(HoldfastError) -> [UInt8] {
        try check(request)
        return RequestID.mark + request.utf8
    }

    package static func check(_ request: String) throws(HoldfastError) {
        guard (1...bytesMax).contains(request.utf8.count) else {
            throw .invalid(
                field: "request",
                "A request ID must have 1 to \(bytesMax) bytes; this one has \(request.utf8.count). Nothing was saved."
            )
        }
    }

    /// The SQL statements that record the request IDs found in the `clock` fields of writes, and return the IDs that
    /// were not in the table yet; a `clock` without a request ID is ignored.
    package static func statementsToClaimIDs(_ clocks: [[UInt8]]) -> [String] {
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

    private static func id(_ clock: [UInt8]) -> String? { RequestID.find(in: clock).map { base64Text(Array($0)) } }
}
