import Holdfast
import TestSupport
import Testing

/// The databases on which a test of write-ahead replication runs.
enum TestEngine: Sendable {
    case sqlite, postgres
    /// PostgreSQL behind pgbouncer, in this pooling mode.
    case pooled(String)

    static let needsPostgres = ConditionTrait.integration(needs: "PostgreSQL, pgbouncer and Python's psycopg")

    var isSQLite: Bool { if case .sqlite = self { true } else { false } }

    func run(settings: @escaping WALRegion.Settings = { _, _ in }, _ body: (WALDeployment) async throws -> Void)
        async throws
    {
        let server = isSQLite ? nil : try PostgresServer()
        if case .pooled(let mode) = self { try server?.startPooler(mode: mode) }
        try await WALDeployment.run(databases: server?.database, settings: settings, body)
        withExtendedLifetime(server) {}
    }
}
