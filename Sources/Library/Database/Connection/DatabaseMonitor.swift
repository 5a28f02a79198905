private import HoldfastPlatform
private import HoldfastTextFormats
internal import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The periodic work on a region's database: probing it, expiring request IDs, and warning of volatile defaults.
struct DatabaseMonitor: Sendable {
    let connection: WALConnection
    let logger: Logger

    /// Runs until the task is cancelled.
    func run() async {
        async let _: Void = expireRequests()
        async let _: Void = warnOfVolatileDefaults()
        async let _: Void = repeating(
            everyMilliseconds: 1000,
            "The corruption of the database cannot be tested; retrying"
        ) {
            if connection.corruption.isRetestDue { try await connection.corruption.retest(on: connection) }
        }
        await repeating(everyMilliseconds: 250, "The database cannot commit, so the region sends no heartbeats") {
            try await probe()
        }
    }

    private func repeating(
        everyMilliseconds interval: Int64,
        _ failure: Logger.Message,
        _ step: () async throws -> Void
    ) async {
        let failures = LogThrottle()
        repeat {
            do {
                try await step()
                _ = failures.end()
            } catch {
                guard !Task.isCancelled, failures.admit() != nil else { continue }
                logger.warning(
                    failure,
                    metadata: ["holdfast.region": "\(connection.region)", "holdfast.error": "\(error)"]
                )
            }
        } while (try? await connection.time.sleep(milliseconds: interval)) != nil
    }

    // MARK: Probing

    private func probe() async throws {
        let (health, isSuspect) = (connection.health, connection.health.isSuspect)
        guard isSuspect || health.isIdle else { return }
        do {
            try await connection.transaction { if isSuspect { try await Self.allocateSpace(in: $0) } }
            if isSuspect { health.recordProbe(failure: nil) }
        } catch {
            if !Task.isCancelled { health.recordProbe(failure: "\(error)") }
            throw error
        }
    }

    /// Writes data and removes it again, because a full database can still update a row in place.
    private static func allocateSpace(in transaction: WALTransaction) async throws {
        let (connection, isOpen) = (transaction.connection, transaction.isOpenCondition)
        switch transaction.dialect {
        case .sqlite:
            // No request has this ID, because it is not base64.
            let id = "'!' || hex(zeroblob(32768))"
            try await connection.query(
                "REPLACE INTO holdfast_requests (id_base64, seen_ms) SELECT \(id), 0 WHERE \(isOpen)"
            )
            try await connection.query("DELETE FROM holdfast_requests WHERE id_base64 = \(id)")
        case .postgres:
            let privilege = "SELECT 'x' WHERE has_database_privilege(current_database(), 'TEMP')"
            guard try await !connection.query(privilege).isEmpty else { return }
            try await connection.query(
                "CREATE TEMP TABLE holdfast_probe ON COMMIT DROP AS SELECT repeat('x', 1000) FROM generate_series(1, 128)"
            )
        }
    }

    // MARK: Maintenance

    private func expireRequests() async {
        guard let retention = connection.backend.requestRetentionMilliseconds else { return }
        var expiry = RequestExpiry(connection)
        await repeating(everyMilliseconds: 1000, "Old request IDs cannot be deleted; retrying") {
            try await expiry.sweep(before: connection.time.wallMilliseconds - max(0, retention))
        }
    }

    /// Logs each column with a volatile default once; the check repeats, because a migration can add such columns.
    private func warnOfVolatileDefaults() async {
        var reported = Set(connection.backend.excludedFromComparison)
        await repeating(everyMilliseconds: 60_000, "The defaults of the database's columns cannot be checked; retrying")
        {
            let columns = try await connection.transaction { try await $0.catalog.volatileDefaults() }
            if !connection.hasKeyHashes, reported.insert("holdfast_requests.key_hash").inserted {
                logger.warning(
                    "Reused request IDs are not detected. Run this statement as the table's owner, and restart the service",
                    metadata: [
                        "holdfast.region": "\(connection.region)",
                        "holdfast.statement": "\(WALConnection.keyHashStatement)",
                    ]
                )
            }
            for column in columns {
                let name = "\(column.table).\(column.name)"
                guard !reported.contains(column.table), reported.insert(name).inserted else { continue }
                logger.warning(
                    """
                    A column's default is a sequence, the clock or a random number, and so differs between the \
                    regions. Set its value in every write
                    """,
                    metadata: [
                        "holdfast.region": "\(connection.region)", "holdfast.column": "\(printable(name))",
                        "holdfast.default": "\(printable(column.expression))",
                    ]
                )
            }
        }
    }
}
