private import HoldfastBytes
private import HoldfastPlatform
public import RegionFailover
public import ReplayFormat
internal import ReplayStore

/// A transactional outbox: a SQLite or PostgreSQL table that holds writes until they are in the other regions' queues.
///
/// A process can crash between the COMMIT of a change and its `append`. To close that gap, save the write in the same
/// transaction as the change, and let ``relay(from:query:append:)`` append it later, even after a restart. With GRDB:
///
/// ```swift
/// try await database.write { db in
///     for statement in try OutboxTable.insertion(key: "order:7", value: json) { try db.execute(sql: statement) }
///     try db.execute(sql: "INSERT INTO orders VALUES (7, ?)", arguments: [json])  // Your change.
/// }
/// ```
///
/// The database numbers the writes in commit order, without gaps. To do so, the insertion locks a counter row until the
/// transaction ends, which serialises the transactions that insert a write. Take that lock before your change, as
/// `save` does. Otherwise two changes on PostgreSQL can run in a different order than their writes.
///
/// A ``RegionService`` detects that the database was restored, or copied from another region. If you call `relay`
/// yourself, run `DELETE FROM holdfast_outbox_counter` after a restore, before the first new write. Otherwise new
/// writes reuse the sequence numbers of lost ones, and are discarded as duplicates.
///
/// The store recognises a reused sequence number by the write's timestamp. The clocks of a region's processes must
/// therefore differ by less than the time that a restore takes. Detection also depends on a record in the store, so run
/// the same statement if you restore a database, and replace the store by other means than `holdfast restore`.
public enum OutboxTable {
    /// The statements that create the tables if they do not exist, for SQLite 3.35 or later and for PostgreSQL.
    public static let schema = [
        """
        CREATE TABLE IF NOT EXISTS holdfast_outbox_counter (
            id SMALLINT PRIMARY KEY, incarnation BIGINT NOT NULL, last BIGINT NOT NULL
        )
        """,
        schema(ofOutbox: "holdfast_outbox"),
        RequestTable.schema,
    ]

    static func schema(ofOutbox name: String) -> String {
        """
        CREATE TABLE IF NOT EXISTS \(name) (
            incarnation BIGINT NOT NULL, sequence BIGINT NOT NULL, kind SMALLINT NOT NULL, made_ms BIGINT NOT NULL,
            bytes BIGINT NOT NULL, key_base64 TEXT NOT NULL, value_base64 TEXT NOT NULL,
            PRIMARY KEY (incarnation, sequence)
        )
        """
    }

    // MARK: Saving

    /// Applies a client's request and saves its write in the outbox, unless the request has already been applied.
    ///
    /// A client can retry its request in this or another region. Each database still applies it only once, because
    /// ``AppliedTable`` deduplicates by the same ID. Call this inside your own transaction, and roll back if it throws.
    /// It needs SQLite 3.35 or later, or PostgreSQL.
    ///
    /// - Parameters:
    ///   - request: The idempotency key that the client has chosen: 1 to 255 bytes, unique among all requests.
    ///   - key: The key of the write.
    ///   - value: The value, from which the other regions make the same change.
    ///   - query: Runs a statement in the transaction, and returns the first column of its rows, which is text.
    ///   - effect: Changes your data in the same transaction.
    /// - Returns: Whether the request is new. If not, `effect` has not run, and nothing has changed.
    /// - Throws: The errors of the closures; ``HoldfastError`` with `tooLarge`, or `invalidConfiguration` for the ID.
    @discardableResult
    public static func save(
        request: String,
        key: String,
        value: some Sequence<UInt8>,
        query: (_ statement: String) throws -> [String],
        effect: () throws -> Void
    ) throws -> Bool {
        let clock = try RequestTable.clock(of: request)
        let statements = try insertion(Array(key.utf8), Array(value), .put, clock: clock)
        _ = try query(incrementStatement(0))
        for claim in RequestTable.statementsToClaimIDs([clock]) where try query(claim).isEmpty { return false }
        try effect()
        for statement in statements { _ = try query(statement) }
        return true
    }

    /// Applies a client's request and saves its write, like the synchronous `save`, with an asynchronous driver.
    @discardableResult
    public static func save(
        request: String,
        key: String,
        value: some Sequence<UInt8>,
        query: (_ statement: String) async throws -> [String],
        effect: () async throws -> Void
    ) async throws -> Bool {
        let clock = try RequestTable.clock(of: request)
        let statements = try insertion(Array(key.utf8), Array(value), .put, clock: clock)
        _ = try await query(incrementStatement(0))
        for claim in RequestTable.statementsToClaimIDs([clock]) where try await query(claim).isEmpty { return false }
        try await effect()
        for statement in statements { _ = try await query(statement) }
        return true
    }

    /// Returns the SQL statements that save a write in the outbox.
    ///
    /// They have no parameters. The key and the value are in base64, so they need no escapes.
    ///
    /// - Parameters:
    ///   - key: The key; at most ``OutstandingWrite/keySizeMax`` bytes.
    ///   - value: The new value; at most ``OutstandingWrite/valueSizeMax`` bytes. Empty for a deletion.
    ///   - kind: What the write does to its key.
    /// - Returns: The statements. Run them in the transaction of your change, in order.
    /// - Throws: ``HoldfastError`` with `tooLarge`: then roll back, because the write could never be appended.
    public static func insertion(
        key: [UInt8],
        value: [UInt8],
        kind: OutstandingWrite.Kind = .put
    ) throws(HoldfastError) -> [String] {
        try insertion(key, value, kind, clock: [])
    }

    private static func insertion(_ key: [UInt8], _ value: [UInt8], _ kind: OutstandingWrite.Kind, clock: [UInt8])
        throws(HoldfastError) -> [String]
    {
        try OutstandingWrite.checkSizes(key: key, value: value)
        let now = System.wallMilliseconds
        // The write's `clock` field, which holds a request ID, is appended to the value column after a space, so that
        // existing tables need no new column.
        let rest = clock.isEmpty ? "" : " " + base64Text(clock)
        return [
            incrementStatement(1),
            """
            INSERT INTO holdfast_outbox (incarnation, sequence, kind, made_ms, bytes, key_base64, value_base64)
            SELECT incarnation, last, \(kind.rawValue), \(now), \(key.count + value.count), '\(base64Text(key))', \
            '\(base64Text(value))\(rest)' FROM holdfast_outbox_counter WHERE id = 1
            """,
        ]
    }

    /// The statement that adds `step` to the outbox's sequence counter, and locks its row until the transaction ends.
    ///
    /// `save` takes the lock before the application's change, so that changes run in the order of their sequence
    /// numbers.
    private static func incrementStatement(_ step: Int) -> String {
        // A new counter takes the time as its incarnation, so that its writes do not reuse earlier identities.
        """
        INSERT INTO holdfast_outbox_counter (id, incarnation, last) VALUES (1, \(System.wallMilliseconds), \(step))
        ON CONFLICT (id) DO UPDATE SET last = holdfast_outbox_counter.last + \(step)
        """
    }

    /// Returns the SQL statements that save a write whose key and value are text.
    ///
    /// See ``insertion(key:value:kind:)-([UInt8],_,_)``.
    public static func insertion(
        key: String,
        value: String,
        kind: OutstandingWrite.Kind = .put
    ) throws(HoldfastError) -> [String] {
        try insertion(key: Array(key.utf8), value: Array(value.utf8), kind: kind)
    }

    /// Returns the SQL statements that save a write whose value is `Data` or another sequence of bytes.
    ///
    /// See ``insertion(key:value:kind:)-([UInt8],_,_)``.
    @_disfavoredOverload  // So that an application's own overload for `Data` stays unambiguous.
    public static func insertion(
        key: String,
        value: some Sequence<UInt8>,
        kind: OutstandingWrite.Kind = .put
    ) throws(HoldfastError) -> [String] {
        try insertion(key: Array(key.utf8), value: Array(value), kind: kind)
    }

    // MARK: Relaying

    /// The maximum number of writes per `append`, unless ``OutboxRelay`` has found that larger batches succeed.
    static let writesMax = 500
    /// The maximum number of bytes per `append`; a larger write is sent on its own.
    private static let bytesMax = 4 << 20

    /// Appends the oldest writes of the outbox, and then deletes them from the database.
    ///
    /// ``RegionService`` does this for you. Otherwise call it in a loop, and sleep briefly when it returns nil. If the
    /// process crashes before the deletion, the writes are appended again, and the queues deduplicate them by their
    /// identities.
    ///
    /// - Parameters:
    ///   - origin: The region of the database.
    ///   - query: Runs a statement, and returns the first column of its rows, which is text. Each statement can be a
    ///     transaction of its own.
    ///   - append: Appends the writes to the queues of the regions that need them, in one call.
    /// - Returns: The result of `append`; nil if no writes were saved.
    /// - Throws: The errors of the closures, and ``HoldfastError`` with `damaged` if a row is malformed. The writes
    ///   then stay in the database.
    @discardableResult
    public static func relay<Receipt>(
        from origin: RegionID,
        query: (_ statement: String) async throws -> [String],
        append: (_ writes: [OutstandingWrite]) async throws -> Receipt
    ) async throws -> Receipt? {
        try await relay(from: origin, writesMax: writesMax, query: query, append: append)
    }

    @discardableResult
    static func relay<Receipt>(
        from origin: RegionID,
        writesMax: Int,
        query: (_ statement: String) async throws -> [String],
        append: (_ writes: [OutstandingWrite]) async throws -> Receipt
    ) async throws -> Receipt? {
        let sizes = try await query(
            """
            SELECT CAST(incarnation AS TEXT) || ' ' || sequence || ' ' || bytes FROM holdfast_outbox
            ORDER BY incarnation, sequence LIMIT \(writesMax)
            """
        )
        guard let last = try batchCondition(of: sizes) else { return nil }
        let rows = try await query(
            """
            SELECT CAST(incarnation AS TEXT) || ' ' || sequence || ' ' || kind || ' ' || made_ms || ' ' || key_base64
                || ' ' || value_base64 FROM holdfast_outbox WHERE \(last) ORDER BY incarnation, sequence
            """
        )
        // Another relay may have deleted the rows meanwhile.
        guard !rows.isEmpty else { return nil }
        let receipt = try await append(try rows.map { row throws(HoldfastError) in try write(row, origin) })
        _ = try await query("DELETE FROM holdfast_outbox WHERE \(last)")
        return receipt
    }

    /// The WHERE condition that selects the next batch of outbox rows, within ``bytesMax``; nil if there are none.
    ///
    /// Each element of `sizes` has the incarnation, the sequence number and the size in bytes of one row.
    private static func batchCondition(of sizes: [String]) throws(HoldfastError) -> String? {
        var (last, bytes): ([Int64]?, Int64) = (nil, 0)
        for row in sizes {
            let numbers = row.utf8.split(separator: UInt8(ascii: " ")).compactMap { Int64(Substring($0)) }
            guard numbers.count == 3 else { throw .malformedOutboxRow(row) }
            bytes += numbers[2]
            guard last == nil || bytes <= bytesMax else { break }
            last = numbers
        }
        return last.map { "(incarnation, sequence) <= (\($0[0]), \($0[1]))" }
    }

    private static func write(_ row: String, _ origin: RegionID) throws(HoldfastError) -> OutstandingWrite {
        // Split the UTF-8 bytes: splitting by `Character` would take longer than the rest of the relay.
        let fields = row.utf8.split(separator: UInt8(ascii: " "), omittingEmptySubsequences: false).map(Substring.init)
        guard fields.count == 6 || fields.count == 7, let incarnation = UInt64(fields[0]),
            let sequence = UInt64(fields[1]),
            let kind = UInt8(fields[2]).flatMap({ OutstandingWrite.Kind(rawValue: $0) }), let made = Int64(fields[3]),
            let key = base64Bytes(Array(fields[4].utf8).span), let value = base64Bytes(Array(fields[5].utf8).span),
            let clock = base64Bytes(Array(fields.dropFirst(6).joined().utf8).span)
        else { throw .malformedOutboxRow(row) }
        return OutstandingWrite(
            origin: origin,
            incarnation: incarnation,
            sequence: sequence,
            key: key,
            value: value,
            kind: kind,
            timestamp: Timestamp(milliseconds: made),
            clock: clock
        )
    }
}

extension OutstandingWrite {
    /// Refuses a key or a value that no queue would accept, before a database is changed.
    static func checkSizes(key: [UInt8], value: [UInt8]) throws(HoldfastError) {
        for (what, bytes, max) in [("key", key, keySizeMax), ("value", value, valueSizeMax)] where bytes.count > max {
            throw HoldfastError(
                code: .tooLarge,
                message: "The \(what) has \(bytes.count) bytes; the maximum is \(max). Nothing was saved."
            )
        }
    }
}

extension HoldfastError {
    /// The error for a malformed outbox row; it identifies the row by its primary key, and quotes no user data.
    fileprivate static func malformedOutboxRow(_ row: String) -> Self {
        Self(
            code: .damaged,
            message: "The table holdfast_outbox has a row that Holdfast did not write; incarnation and sequence: "
                + "\(row.split(separator: " ").prefix(2).joined(separator: ", ")). Nothing was appended. Correct the "
                + "row."
        )
    }
}
