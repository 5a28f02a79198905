private import HoldfastBytes
internal import RegionFailover
public import ReplayFormat
internal import ReplayStore

/// Applies writes to a SQLite or PostgreSQL database, each exactly once.
///
/// The identities of the applied writes are kept in a table of that database. Call `apply` inside a transaction, so
/// that the effect of the writes and their identities commit atomically. It works with any driver, because you pass a
/// closure that runs a statement. With GRDB:
///
/// ```swift
/// try await database.write { db in
///     let query = { (sql: String) in try String.fetchAll(db, sql: sql) }
///     try AppliedTable.apply(writes, query: query) { new in
///         for write in new { try db.execute(sql: "INSERT INTO events VALUES (?)", arguments: [write.valueText]) }
///     }
/// }
/// ```
///
/// To receive the batches of a replay, prefer ``ReceivedBatch``, which also notices a restored database.
///
/// The statements have no bind parameters; the only values in them are numbers, region names and base64. The first
/// statement takes a lock, which serialises concurrent calls on the same database.
public enum AppliedTable {
    /// The statements that create the tables if they do not exist, for SQLite 3.35 or later and for PostgreSQL.
    public static let schema = [
        """
        CREATE TABLE IF NOT EXISTS holdfast_applied (
            origin TEXT NOT NULL, kind SMALLINT NOT NULL, incarnation BIGINT NOT NULL, first BIGINT NOT NULL,
            last BIGINT NOT NULL, PRIMARY KEY (origin, kind, incarnation, first)
        )
        """,
        RequestTable.schema,
    ]

    /// Passes the new writes to `effect`, and marks them as applied.
    ///
    /// Call it inside your own transaction, and respond to the sender only after a successful COMMIT. If this throws,
    /// roll back, and let the sender retry the batch.
    ///
    /// - Parameters:
    ///   - writes: The writes of a batch, in order.
    ///   - epoch: The sender's epoch, such as ``ReplayBatch/epoch``, if only the acting primary may send; nil skips the
    ///     check.
    ///   - query: Runs a statement in the transaction, and returns the first column of its rows, which is text.
    ///   - effect: Changes your data in the same transaction. It receives the writes that were not applied before, in
    ///     order, which may be none. A write whose `request` ID was already applied in this database is left out.
    /// - Returns: The result of `effect`.
    /// - Throws: The errors of the closures. ``HoldfastError`` with `staleEpoch` if a sender with a higher epoch has
    ///   written, and as ``AppliedSet/insert(_:)-([WriteIdentity])`` does.
    @discardableResult
    public static func apply<Value>(
        _ writes: [OutstandingWrite],
        epoch: UInt64? = nil,
        query: (_ statement: String) throws -> [String],
        effect: (_ new: [OutstandingWrite]) throws -> Value
    ) throws -> Value {
        _ = try query(lockStatement)
        let near = try nearbyStatement(writes.map(\.identity)).flatMap {
            try BatchPlan(writes, epoch, nearbyRows: query($0))
        }
        let step = try near ?? BatchPlan(writes, epoch, rows: query(selectStatement(writes.map(\.origin))))
        let claimed = try RequestTable.statementsToClaimIDs(step.new.map(\.clock)).flatMap(query)
        let value = try effect(RequestTable.deduplicated(step.new, claimed: claimed))
        for statement in step.statements { _ = try query(statement) }
        return value
    }

    /// Passes the new writes to `effect` and marks them, like the synchronous `apply`, with an asynchronous driver.
    @discardableResult
    public static func apply<Value>(
        _ writes: [OutstandingWrite],
        epoch: UInt64? = nil,
        query: (_ statement: String) async throws -> [String],
        effect: (_ new: [OutstandingWrite]) async throws -> Value
    ) async throws -> Value {
        _ = try await query(lockStatement)
        let step: BatchPlan
        if let nearby = nearbyStatement(writes.map(\.identity)),
            let near = try BatchPlan(writes, epoch, nearbyRows: await query(nearby))
        {
            step = near
        } else {
            step = try BatchPlan(writes, epoch, rows: await query(selectStatement(writes.map(\.origin))))
        }
        var claimed: [String] = []
        for claim in RequestTable.statementsToClaimIDs(step.new.map(\.clock)) { claimed += try await query(claim) }
        let value = try await effect(RequestTable.deduplicated(step.new, claimed: claimed))
        for statement in step.statements { _ = try await query(statement) }
        return value
    }

    // MARK: Statements

    /// The statement that locks the sentinel row, which has an empty origin and holds the highest epoch.
    ///
    /// `apply` runs it first, so only one transaction at a time reads and changes the table's other rows.
    private static let lockStatement = upsertStatement(epochRow(0), last: "holdfast_applied.last")

    /// The statement that takes the lock too, stores an epoch if it is the highest, and returns the highest.
    static func statement(raisingEpochTo epoch: UInt64) -> String {
        let highest =
            "CASE WHEN excluded.last > holdfast_applied.last THEN excluded.last ELSE holdfast_applied.last END"
        return upsertStatement(epochRow(epoch), last: highest) + " RETURNING CAST(last AS TEXT)"
    }

    /// The statement that reads the rows which show whether a write was applied.
    static func statement(finding write: WriteIdentity) -> String {
        nearbyStatement([write]) ?? selectStatement([write.origin])
    }

    /// Whether the result of ``statement(finding:)`` shows that the write was not applied; a forgotten one may have been.
    static func lacks(_ write: WriteIdentity, rows: [String]) throws(HoldfastError) -> Bool {
        let known = try rows.map(parse).compactMap(\.row)
        return try AppliedSet(known, of: [write.origin]).standing(of: write) == .new
    }

    private static func epochRow(_ epoch: UInt64) -> String { "('', 2, 0, 0, \(Int64(bitPattern: epoch)))" }

    private static func upsertStatement(_ rows: String, last: String = "excluded.last") -> String {
        """
        INSERT INTO holdfast_applied (origin, kind, incarnation, first, last) VALUES \(rows)
        ON CONFLICT (origin, kind, incarnation, first) DO UPDATE SET last = \(last)
        """
    }

    private static let selectRows =
        "SELECT origin || ' ' || kind || ' ' || incarnation || ' ' || first || ' ' || last FROM holdfast_applied"

    /// The statement that reads the highest epoch, and all rows of the origins.
    static func selectStatement(_ origins: [RegionID]) -> String {
        // Region names contain no characters that need escaping in SQL.
        let origins = Set(origins).sorted().map { ", '\($0)'" }.joined()
        return "\(selectRows) WHERE origin IN (''\(origins))"
    }

    /// The statement that reads the highest epoch, the origins' floors, and the ranges that can contain or touch the
    /// writes' sequences.
    ///
    /// It is nil if the statement would have too many parts for SQLite, or for sequences that are stored as negative
    /// numbers, and thus out of order.
    private static func nearbyStatement(_ writes: [WriteIdentity]) -> String? {
        struct Series: Hashable {
            let origin: RegionID
            let incarnation: UInt64
        }
        var sequences: [Series: ClosedRange<UInt64>] = [:]
        for write in writes {
            let key = Series(origin: write.origin, incarnation: write.incarnation)
            let known = sequences[key] ?? write.sequence...write.sequence
            sequences[key] = min(known.lowerBound, write.sequence)...max(known.upperBound, write.sequence)
        }
        guard sequences.count <= 100, sequences.values.allSatisfy({ $0.upperBound < Int64.max }) else { return nil }
        let ranges = sequences.map { series, range in
            let key =
                "origin = '\(series.origin)' AND kind = 0 AND incarnation = \(Int64(bitPattern: series.incarnation))"
            let below =
                "SELECT max(first) FROM holdfast_applied WHERE \(key) AND first BETWEEN 0 AND \(range.lowerBound)"
            return "\(selectRows) WHERE \(key) AND first BETWEEN coalesce((\(below)), 0) AND \(range.upperBound + 1)"
        }
        return ([selectStatement(writes.map(\.origin)) + " AND kind > 0"] + ranges.sorted()).joined(
            separator: " UNION ALL "
        )
    }

    /// Parses a result row of ``selectStatement(_:)``, which is either a row of applied identities or the highest
    /// epoch.
    static func parse(_ row: String) throws(HoldfastError) -> (row: AppliedRow?, epoch: UInt64?) {
        let fields = row.split(separator: " ", omittingEmptySubsequences: false)
        let numbers = fields.dropFirst().compactMap { Int64($0) }.map { UInt64(bitPattern: $0) }
        guard numbers.count == 4 else { throw .malformedAppliedRow(row) }
        guard !fields[0].isEmpty else { return (nil, numbers[3]) }
        guard let origin = RegionID(utf8: fields[0].utf8),
            let kind = UInt8(exactly: numbers[0]).flatMap({ AppliedRow.Kind(rawValue: $0) })
        else { throw .malformedAppliedRow(row) }
        return (
            AppliedRow(kind: kind, origin: origin, incarnation: numbers[1], first: numbers[2], last: numbers[3]), nil
        )
    }

    /// The plan for a batch: which writes are new, and how to record them.
    private struct BatchPlan {
        var new: [OutstandingWrite]
        /// The SQL statements that record the new writes as applied, and store the sender's epoch if it is higher.
        var statements: [String]

        /// Whether the batch may exceed the limits on an origin's ranges, which only all of its rows can show.
        private var needsAllRows: Bool

        /// One of this many new ranges makes a batch check the limit on ranges.
        private static let rangesPerCheck = UInt64(StoreLimits.seenRangesMax / 64)

        /// Plans a batch from the result of ``AppliedTable/nearbyStatement(_:)``; nil if it needs all rows.
        init?(_ writes: [OutstandingWrite], _ epoch: UInt64?, nearbyRows: [String]) throws(HoldfastError) {
            // Forgetting the lowest of only some ranges would raise the floor above the others.
            var limits = AppliedSet.Limits()
            (limits.ranges, limits.incarnations) = (.max, .max)
            try self.init(writes, epoch, rows: nearbyRows, limits: limits)
            if needsAllRows { return nil }
        }

        init(
            _ writes: [OutstandingWrite],
            _ epoch: UInt64?,
            rows: [String],
            limits: AppliedSet.Limits = AppliedSet.Limits()
        ) throws(HoldfastError) {
            var highest = FencingEpoch()
            var known: [AppliedRow] = []
            for row in rows {
                let (applied, epoch) = try AppliedTable.parse(row)
                if let applied { known.append(applied) }
                if let epoch { highest = FencingEpoch(highest: epoch) }
            }
            var stored: [String] = []
            if let epoch, try highest.admit(epoch) { stored.append(AppliedTable.epochRow(epoch)) }
            var applied = try AppliedSet(known, of: writes.map(\.origin), limits: limits)
            new = try applied.insert(writes.map(\.identity)).map { writes[$0] }
            let changes = applied.takeChanges()
            let ranges = Set(known.map(\.key).filter { $0.kind == .range })
            needsAllRows = changes.stored.map(\.key).filter { !ranges.contains($0) }.contains { new in
                Self.isSampled(new) || !ranges.contains { $0.origin == new.origin && $0.incarnation == new.incarnation }
            }
            stored += changes.stored.map { "(\(Self.columns($0.key)), \(Int64(bitPattern: $0.last)))" }
            let deletions = valueLists(changes.removed.map { "(\(Self.columns($0)))" }).map { keys in
                """
                DELETE FROM holdfast_applied
                WHERE (origin, kind, incarnation, first) IN (VALUES \(keys))
                """
            }
            statements = deletions + valueLists(stored).map { AppliedTable.upsertStatement($0) }
        }

        /// Chooses by a hash, because the gaps between sequences can be regular.
        private static func isSampled(_ key: AppliedRow.Key) -> Bool {
            let bytes = [UInt8](bigEndian: key.first)
            return XXH3.hash64(bytes.span).isMultiple(of: rangesPerCheck)
        }

        /// The SQL values of a key; the numbers are stored as signed bit patterns.
        private static func columns(_ key: AppliedRow.Key) -> String {
            "'\(key.origin)', \(key.kind.rawValue), \(Int64(bitPattern: key.incarnation)), \(Int64(bitPattern: key.first))"
        }
    }
}

/// Joins rows into `VALUES` lists of at most 500 rows each, to keep the statements short.
package func valueLists(_ rows: [String]) -> [String] {
    let rowsMax = 500
    return stride(from: 0, to: rows.count, by: rowsMax).map { rows[$0...].prefix(rowsMax).joined(separator: ", ") }
}
