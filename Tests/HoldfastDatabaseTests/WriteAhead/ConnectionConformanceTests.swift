import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The conformance suite for database connections", .throttled, .needsPython) struct ConnectionConformanceTests {
    private func failures(_ connect: @escaping @Sendable () throws -> ReplicatedDatabase.Backend) async -> [Int] {
        var lines: [Int] = []
        for test in ConnectionConformance(connect).cases where (try? await test.run()) == nil {
            lines.append(test.line)
        }
        return lines
    }

    @Test("a connection to SQLite passes, and one that autocommits or misclassifies errors does not") func sqlite()
        async throws
    {
        let directory = try TemporaryDirectory()
        let connect = { @Sendable in try DatabaseConnection(directory.appending("data")).backend }
        #expect(await failures(connect) == [])
        let faulty = await failures {
            let real = try connect()
            var backend = ReplicatedDatabase.Backend(
                connection: { ["BEGIN", "COMMIT", "ROLLBACK"].contains($0) ? [] : try await real.connection($0) },
                apply: { _ in nil }
            )
            backend.isTransient = { _ in false }
            return backend
        }
        #expect(faulty == [103, 105])
    }

    @Test("a connection to PostgreSQL that never reconnects fails only for that", TestEngine.needsPostgres)
    func postgres() async throws {
        let server = try PostgresServer()
        let place = try server.database("scratch")
        #expect(await failures { try DatabaseConnection(place).backend } == [107])
        withExtendedLifetime(server) {}
    }
}
