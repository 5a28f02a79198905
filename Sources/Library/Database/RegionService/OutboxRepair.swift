private import HoldfastBytes
private import HoldfastPlatform
internal import RegionFailover
internal import ReplayStore

/// Repairs the outbox of a database that was restored, or copied from another region.
///
/// Each statement is its own transaction. Their order makes a repair idempotent: it can be interrupted and repeated,
/// even by several processes at once.
enum OutboxRepair {
    /// Moves the outbox's writes of `incarnation` from `sequence` on, and all future writes, to new incarnations.
    ///
    /// Their sequence numbers restart at 1, so they cannot collide with identities that other regions already have.
    static func renumber(_ incarnation: UInt64, from sequence: UInt64, query: RegionService.Query) async throws {
        // Give future writes a new incarnation; the update waits for transactions that are saving a write. At least one
        // incarnation below the new one stays unused, for the writes that the next statement renumbers.
        let next = max(UInt64(max(0, System.wallMilliseconds)), incarnation + 2)
        _ = try await query(
            """
            UPDATE holdfast_outbox_counter SET incarnation = \(next), last = 0
            WHERE id = 1 AND incarnation = \(incarnation)
            """
        )
        // Move the existing writes to the incarnation just below the lowest later one, so that they still sort before
        // all writes that have been saved since the counter changed.
        _ = try await query(
            """
            UPDATE holdfast_outbox SET sequence = sequence - \(sequence - min(1, sequence)), incarnation = (
                SELECT coalesce(min(incarnation), \(next)) - 1 FROM (
                    SELECT incarnation FROM holdfast_outbox WHERE incarnation > \(incarnation)
                    UNION ALL SELECT incarnation FROM holdfast_outbox_counter WHERE id = 1
                ) AS later
            ) WHERE incarnation = \(incarnation) AND sequence >= \(sequence)
            """
        )
    }

    /// Takes ownership of the outbox, and sets aside the writes that another region saved in it.
    ///
    /// The second row of the counter's table holds a hash of the owner's name, so existing tables need no migration.
    ///
    /// `ownedAt`: Writes made at or after this wall-clock time are known to be this region's.
    /// - Returns: The number of writes that were moved to the table `holdfast_outbox_copied`.
    static func takeOwnership(for region: RegionID, ownedAt: Int64, query: RegionService.Query) async throws -> Int {
        let owner = String(XXH3.hash64(Array(region.rawValue.utf8).span) >> 1)
        let found = try await query("SELECT CAST(incarnation AS TEXT) FROM holdfast_outbox_counter WHERE id = 2")
        guard found != [owner] else { return 0 }
        let copied = found.isEmpty ? 0 : try await setAside(madeBefore: ownedAt, query: query)
        _ = try await query(
            """
            INSERT INTO holdfast_outbox_counter (id, incarnation, last) VALUES (2, \(owner), 0)
            ON CONFLICT (id) DO UPDATE SET incarnation = excluded.incarnation
            """
        )
        return copied
    }

    private static func setAside(madeBefore time: Int64, query: RegionService.Query) async throws -> Int {
        let copied = try await query("SELECT 'x' FROM holdfast_outbox WHERE made_ms < \(time)").count
        if copied > 0 {
            // The region that made these writes relays them from its own outbox. Keep a copy in another table, in case
            // that region is gone or was merely renamed.
            for statement in [
                OutboxTable.schema(ofOutbox: "holdfast_outbox_copied"),
                """
                INSERT INTO holdfast_outbox_copied SELECT * FROM holdfast_outbox WHERE made_ms < \(time)
                ON CONFLICT (incarnation, sequence) DO NOTHING
                """,
                "DELETE FROM holdfast_outbox WHERE made_ms < \(time)",
            ] { _ = try await query(statement) }
        }
        // Start a new incarnation. Otherwise this region's writes would continue the sequence numbers of the region
        // from which the database was copied, and receivers would see the earlier numbers as a gap.
        let counter = try await query(
            """
            SELECT CAST(counter.incarnation AS TEXT) || ' ' || coalesce(
                (SELECT min(sequence) FROM holdfast_outbox WHERE incarnation = counter.incarnation), counter.last + 1
            ) FROM holdfast_outbox_counter AS counter WHERE id = 1
            """
        )
        let numbers = counter.joined().split(separator: " ").compactMap { Int64($0) }.compactMap { UInt64(exactly: $0) }
        if numbers.count == 2 { try await renumber(numbers[0], from: numbers[1], query: query) }
        return copied
    }
}
