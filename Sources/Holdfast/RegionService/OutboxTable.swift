private import Bytes
private import Platform
public import RegionFailover
public import ReplayFormat
internal import ReplayStore

/// The writes that a SQLite or PostgreSQL database has saved, until they are in the queues of the other regions.
///
/// A process can crash after the COMMIT of a change and before `append`. So save the write in the transaction of the
/// change, and let ``relay(from:query:append:)`` append it, also after a restart. With GRDB:
///
/// ```
/// try await database.write { db in
///     for statement in OutboxTable.insertion(key: "order:7", value: json) { try db.execute(sql: statement) }
///     try db.execute(sql: "…")  // Your change.
/// }
/// ```
///
/// The database numbers the writes in the order of the commits, without gaps. For this, the transactions that insert a
/// write wait for each other from that statement on. Run it before your change, as `save` does: otherwise two changes on
/// PostgreSQL can run in another order than their writes.
///
/// A ``RegionService`` notices if the database was restored, or copied from another region. If you call `relay` yourself,
/// run `DELETE FROM holdfast_outbox_counter` after a restore, before the first new write. Otherwise new writes get the
/// numbers of lost ones, and count as repeated.
public enum OutboxTable {
    /// The statements that create the tables if they do not exist; SQLite from 3.24 on and PostgreSQL take them.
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

    /// Makes the change of a client's request and saves its write, unless the request has had its effect before.
    ///
    /// A client can repeat its request here or in another region. Each database then has one effect, since
    /// ``AppliedTable`` knows the ID too. Call this in a transaction of your own, and roll back if it throws. SQLite needs
    /// version 3.35 for it.
    ///
    /// - Parameters:
    ///   - request: The ID that the client has chosen: 1 to 255 bytes. It must differ from those of all other clients.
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
        _ = try query(counting(0))
        for claim in RequestTable.claims([clock]) where try query(claim).isEmpty { return false }
        try effect()
        for statement in statements { _ = try query(statement) }
        return true
    }

    /// Does the same with a driver whose calls are asynchronous.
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
        _ = try await query(counting(0))
        for claim in RequestTable.claims([clock]) where try await query(claim).isEmpty { return false }
        try await effect()
        for statement in statements { _ = try await query(statement) }
        return true
    }

    /// Makes the statements that save a write.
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
        // A clock follows the value in its column, so that existing tables need no migration.
        let rest = clock.isEmpty ? "" : " " + base64Text(clock)
        return [
            counting(1),
            """
            INSERT INTO holdfast_outbox (incarnation, sequence, kind, made_ms, bytes, key_base64, value_base64)
            SELECT incarnation, last, \(kind.rawValue), \(now), \(key.count + value.count), '\(base64Text(key))', \
            '\(base64Text(value))\(rest)' FROM holdfast_outbox_counter WHERE id = 1
            """,
        ]
    }

    /// The statement that advances the counter, and locks it until the end of the transaction.
    ///
    /// `save` takes the lock before the change, so that changes run in the order of their numbers.
    private static func counting(_ step: Int) -> String {
        // A new counter gets a higher incarnation than any earlier one, so its numbers name new writes.
        """
        INSERT INTO holdfast_outbox_counter (id, incarnation, last) VALUES (1, \(System.wallMilliseconds), \(step))
        ON CONFLICT (id) DO UPDATE SET last = holdfast_outbox_counter.last + \(step)
        """
    }

    /// Makes the statements that save a write whose key and value are text.
    ///
    /// See ``insertion(key:value:kind:)-([UInt8],_,_)``.
    public static func insertion(
        key: String,
        value: String,
        kind: OutstandingWrite.Kind = .put
    ) throws(HoldfastError) -> [String] {
        try insertion(key: Array(key.utf8), value: Array(value.utf8), kind: kind)
    }

    // MARK: Relaying

    /// The most writes in a call of `append`, unless ``OutboxRelay`` has found that more get through.
    static let writesMax = 500
    /// The most bytes in a call of `append`; a larger write goes alone.
    private static let bytesMax = 4 << 20

    /// Appends the first saved writes, and then deletes them from the database.
    ///
    /// ``RegionService`` does this for you. Otherwise call it in a loop, and wait for a moment when it returns nil. If the
    /// process crashes before the deletion, the writes are appended again, and the queues know their identities: they are
    /// queued once.
    ///
    /// - Parameters:
    ///   - origin: The region of the database.
    ///   - query: Runs a statement, and returns the first column of its rows, which is text. Each statement can be a
    ///     transaction of its own.
    ///   - append: Appends the writes to the queues of the regions that need them, in one call.
    /// - Returns: The result of `append`; nil if no writes were saved.
    /// - Throws: The errors of the closures, and ``HoldfastError`` with `damaged` if a row is not one of this table. The
    ///   writes stay in the database then.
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
        guard let last = try last(of: sizes) else { return nil }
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

    /// The condition for the rows that one call appends; nil if there are none.
    private static func last(of sizes: [String]) throws(HoldfastError) -> String? {
        var (last, bytes): ([Int64]?, Int64) = (nil, 0)
        for row in sizes {
            let numbers = row.utf8.split(separator: UInt8(ascii: " ")).compactMap { Int64(Substring($0)) }
            guard numbers.count == 3 else { throw .outboxTable(row) }
            bytes += numbers[2]
            guard last == nil || bytes <= bytesMax else { break }
            last = numbers
        }
        return last.map { "(incarnation, sequence) <= (\($0[0]), \($0[1]))" }
    }

    private static func write(_ row: String, _ origin: RegionID) throws(HoldfastError) -> OutstandingWrite {
        // Splitting by characters would take longer than all the rest of the relay.
        let fields = row.utf8.split(separator: UInt8(ascii: " "), omittingEmptySubsequences: false).map(Substring.init)
        guard fields.count == 6 || fields.count == 7, let incarnation = UInt64(fields[0]),
            let sequence = UInt64(fields[1]),
            let kind = UInt8(fields[2]).flatMap({ OutstandingWrite.Kind(rawValue: $0) }), let made = Int64(fields[3]),
            let key = base64Bytes(Array(fields[4].utf8).span), let value = base64Bytes(Array(fields[5].utf8).span),
            let clock = base64Bytes(Array(fields.dropFirst(6).joined().utf8).span)
        else { throw .outboxTable(row) }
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
    /// The error for a row of the outbox; it names the row by its key, and repeats no data of the user.
    fileprivate static func outboxTable(_ row: String) -> Self {
        Self(
            code: .damaged,
            message: "The table holdfast_outbox has a row that Holdfast did not write; incarnation and sequence: "
                + "\(row.split(separator: " ").prefix(2).joined(separator: ", ")). Nothing was appended. Correct the row."
        )
    }
}
