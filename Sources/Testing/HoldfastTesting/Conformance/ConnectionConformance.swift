public import Holdfast

/// Checks that a database driver, as you have wrapped it in a `ReplicatedDatabase.Backend`, meets Holdfast's needs.
///
/// ```swift
/// for test in ConnectionConformance({ try makeBackend(scratchDatabase) }).cases { try await test.run() }
/// ```
///
/// Run the cases one after the other. They replace the table `holdfast_conformance`, and never call your function.
public struct ConnectionConformance: Sendable {
    private typealias Backend = ReplicatedDatabase.Backend

    /// The number of the first case; the lower ones belong to ``ConformanceRule``.
    private static let firstLine = 101
    private static let rows = "SELECT CAST(id AS TEXT) FROM holdfast_conformance ORDER BY id"

    private let connect: @Sendable () async throws -> Backend

    /// Creates the suite; each call of `connect` must open a new connection to the same scratch database.
    public init(_ connect: @escaping @Sendable () async throws -> ReplicatedDatabase.Backend) { self.connect = connect }

    /// The cases of the suite.
    public var cases: [ConformanceCase] {
        let checks: [(String, @Sendable (Session) async throws -> Void)] = [
            ("a statement returns the first column of its rows as text", results),
            ("statements and results pass unchanged, whatever their characters and size", texts),
            ("a transaction spans several calls, and only its commit makes it visible", transactions),
            ("a violated constraint is a rejection, after which the transaction continues", constraints),
            ("a conflict with another connection's lock is transient", conflicts),
            ("commits are durable, and locks are waited for", settings),
            ("the driver reconnects after PostgreSQL has ended its session", reconnection),
            ("hasDeferredViolations, if it is set, reports the state of this connection", deferredViolations),
        ]
        return zip(Self.firstLine..., checks).map { line, check in
            ConformanceCase(line, check.0) {
                let session = try await Session(try await connect())
                try await session.run(
                    "DROP TABLE IF EXISTS holdfast_conformance",
                    "CREATE TABLE holdfast_conformance (id INT PRIMARY KEY)"
                )
                try await session.releasingLocks { try await check.1(session) }
            }
        }
    }

    private static func insert(_ id: Int) -> String { "INSERT INTO holdfast_conformance VALUES (\(id))" }

    private func results(_ session: Session) async throws {
        try await session.expect(Self.rows, [])
        try await session.expect(Self.insert(1), [])
        try await session.expect(Self.insert(2) + " RETURNING 'x', 'y'", ["x"])
        try await session.expect(Self.rows, ["1", "2"])
    }

    private func texts(_ session: Session) async throws {
        for text in ["", " $1 ? %s :name; -- \"é\u{1F}😀\n", String(repeating: "x", count: 700_000)] {
            try await session.expect("SELECT '\(text)'", [text])
        }
        if session.isPostgres { try await session.expect("DO $holdfast$ BEGIN PERFORM '%s'; END $holdfast$", []) }
    }

    private func transactions(_ session: Session) async throws {
        let other = try await Session(try await connect())
        try await session.run("BEGIN", Self.insert(1), "ROLLBACK", "BEGIN", Self.insert(2))
        try await session.expect(Self.rows, ["2"])
        try await other.expect(Self.rows, [])
        try await session.run("COMMIT")
        try await other.expect(Self.rows, ["2"])
    }

    private func constraints(_ session: Session) async throws {
        try await session.run("BEGIN", Self.insert(1), "SAVEPOINT one", Self.insert(2))
        try await session.expectError(Self.insert(1), isTransient: false)
        try await session.run("ROLLBACK TO SAVEPOINT one", "RELEASE SAVEPOINT one", "COMMIT")
        try await session.expect(Self.rows, ["1"])
    }

    private func conflicts(_ session: Session) async throws {
        let other = try await Session(try await connect())
        try await other.releasingLocks {
            try await other.run("BEGIN", Self.insert(1))
            // SQLite does not wait for a write lock in a transaction that has already read.
            try await session.run("BEGIN", session.isPostgres ? "SET LOCAL lock_timeout = 1" : Self.rows)
            try await session.expectError(Self.insert(1), isTransient: true)
        }
    }

    private func settings(_ session: Session) async throws {
        let conditions =
            session.isPostgres
            ? [
                "current_setting('synchronous_commit') <> 'off'",
                "current_setting('transaction_isolation') = 'read committed'",
            ]
            : ["(SELECT * FROM pragma_synchronous) >= 2", "(SELECT * FROM pragma_busy_timeout) > 0"]
        for condition in conditions { try await session.expect("SELECT 'yes' WHERE \(condition)", ["yes"]) }
    }

    private func reconnection(_ session: Session) async throws {
        guard session.isPostgres else { return }
        // One more statement may fail before the driver notices.
        for statement in ["SELECT CAST(pg_terminate_backend(pg_backend_pid()) AS TEXT)", "ROLLBACK"] {
            try? await session.run(statement)
        }
        try await session.expect(Self.rows, [])
    }

    private func deferredViolations(_ session: Session) async throws {
        guard !session.isPostgres, let hasViolations = session.backend.hasDeferredViolations else { return }
        try await session.run(
            "PRAGMA foreign_keys = ON",
            "BEGIN",
            "ALTER TABLE holdfast_conformance ADD parent REFERENCES holdfast_conformance DEFERRABLE INITIALLY DEFERRED"
        )
        for (row, expected) in [("1, 2", true), ("2, NULL", false)] {
            try await session.run("INSERT INTO holdfast_conformance VALUES (\(row))")
            guard try await hasViolations() == expected else {
                throw ConformanceFailure(
                    "Backend.hasDeferredViolations returned \(!expected) instead of \(expected). "
                        + "Make it read SQLITE_DBSTATUS_DEFERRED_FKS on the dedicated connection."
                )
            }
        }
    }

    private struct Session: Sendable {
        let backend: Backend
        let isPostgres: Bool

        init(_ backend: Backend) async throws {
            (self.backend, isPostgres) = (backend, try await SQLDialect(backend.connection) == .postgres)
        }

        func run(_ statements: String...) async throws {
            for statement in statements { _ = try await backend.connection(statement) }
        }

        /// Rolls back after `body`, so that a failed case does not block the next one.
        func releasingLocks(_ body: () async throws -> Void) async throws {
            var failure: (any Error)?
            do { try await body() } catch { failure = error }
            try? await run("ROLLBACK")
            if let failure { throw failure }
        }

        func expect(_ statement: String, _ expected: [String]) async throws {
            let found = try await backend.connection(statement)
            guard found != expected else { return }
            throw ConformanceFailure(
                "\(statement.prefix(120)) returned \("\(found)".prefix(120)) instead of \("\(expected)".prefix(120))."
            )
        }

        func expectError(_ statement: String, isTransient: Bool) async throws {
            do {
                try await run(statement)
            } catch {
                guard await backend.cause(of: error).isTransient != isTransient else { return }
                throw ConformanceFailure("Make Backend.isTransient return \(isTransient) for this error: \(error)")
            }
            throw ConformanceFailure("\(statement) did not throw.")
        }
    }
}
