private import Bytes
private import Platform
public import ReplayFormat
internal import ReplayStore

/// The IDs of the clients' requests that have had their effect in a database, whichever region took them.
enum RequestTable {
    static let schema =
        "CREATE TABLE IF NOT EXISTS holdfast_requests (id_base64 TEXT PRIMARY KEY, seen_ms BIGINT NOT NULL)"

    /// The beginning of a write's clock that holds the ID of a request.
    private static let mark = Array("holdfast-request:".utf8)
    private static let bytesMax = 255

    /// The clock of the write for a request.
    static func clock(of request: String) throws(HoldfastError) -> [UInt8] {
        try check(request)
        return mark + request.utf8
    }

    static func check(_ request: String) throws(HoldfastError) {
        guard (1...bytesMax).contains(request.utf8.count) else {
            throw .invalid(
                field: "request",
                "The ID of a request has 1 to \(bytesMax) bytes; this one has \(request.utf8.count). Nothing was saved."
            )
        }
    }

    /// The statements that return those of the IDs that are in the table; ``bytes(_:)`` decodes their rows.
    static func lookups(_ requests: [String]) -> [String] {
        valueLists(requests.map { "'\(base64Text(Array($0.utf8)))'" }).map { list in
            "SELECT id_base64 FROM holdfast_requests WHERE id_base64 IN (\(list))"
        }
    }

    static func bytes(_ row: String) -> [UInt8]? { base64Bytes(Array(row.utf8).span) }

    /// The statements that store the IDs in these clocks, and return those that are new; none for other clocks.
    static func claims(_ clocks: [[UInt8]]) -> [String] {
        let now = System.wallMilliseconds
        // Two transactions cannot wait for each other if both take the IDs in the same order.
        let rows = Set(clocks.compactMap(id)).sorted().map { "('\($0)', \(now))" }
        return valueLists(rows).map { values in
            """
            INSERT INTO holdfast_requests (id_base64, seen_ms) VALUES \(values)
            ON CONFLICT (id_base64) DO NOTHING RETURNING id_base64
            """
        }
    }

    /// The writes without a request, and the first one of each request that ``claims(_:)`` has returned.
    static func unrepeated(_ writes: [OutstandingWrite], claimed: [String]) -> [OutstandingWrite] {
        var claimed = Set(claimed)
        return writes.filter { write in id(write.clock).map { claimed.remove($0) != nil } ?? true }
    }

    private static func id(_ clock: [UInt8]) -> String? { request(in: clock).map { base64Text(Array($0)) } }

    /// The ID in the clock of an outbox's write or of a log entry.
    fileprivate static func request(in clock: [UInt8]) -> ArraySlice<UInt8>? {
        if clock.starts(with: mark) { return clock[mark.count...] }
        return clock.starts(with: WALEntry.clockPrefix) ? clock.dropFirst(WALEntry.requestOffset) : nil
    }
}

extension OutstandingWrite {
    /// The ID of the client's request, if `OutboxTable.save` or a ``ReplicatedDatabase`` has made this write.
    ///
    /// It travels in ``clock``.
    public var request: String? { RequestTable.request(in: clock).map { String(decoding: $0, as: UTF8.self) } }
}
