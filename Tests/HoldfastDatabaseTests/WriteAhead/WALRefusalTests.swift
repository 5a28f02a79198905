import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastReceiver

@Suite("What write-ahead replication refuses", .throttled, TestEngine.needsPostgres) struct WALRefusalTests {
    private func execute(_ region: WALRegion, _ request: String, key: String) async -> Int {
        do {
            try await region.database.execute(request: request, key: key, value: WALRegion.count(key).utf8)
            return 200
        } catch {
            return error.submitStatus
        }
    }

    @Test("a request ID belongs to its first key, in every region", arguments: [TestEngine.sqlite, .postgres])
    func reusedID(engine: TestEngine) async throws {
        try await engine.run { d in
            #expect(await [execute(d.us, "a", key: "ann"), execute(d.us, "a", key: "bob")] == [200, 400])
            async let (one, other) = (execute(d.us, "b", key: "cy"), execute(d.us, "b", key: "dee"))
            let statuses = await [one, other]
            #expect(statuses.sorted() == [200, 400])
            let items = ("ann=1", statuses[0] == 200 ? "cy=1" : "dee=1", "first=1")
            try await d.expectEqual(items.0, items.1, items.2)
            #expect(await [execute(d.eu, "a", key: "ann"), execute(d.eu, "a", key: "bob")] == [200, 503])
            try await d.controller.switchover(to: "eu")
            try await until { d.eu.database.lead?.region == "eu" }
            #expect(await [execute(d.eu, "a", key: "ann"), execute(d.eu, "a", key: "bob")] == [200, 400])
            try await d.expectEqual(items.0, items.1, items.2)
        }
    }

    @Test("the request IDs of an earlier release stay valid", arguments: [TestEngine.sqlite, .postgres])
    func oldTable(engine: TestEngine) async throws {
        let (directory, server) = (try TemporaryDirectory(), engine.isSQLite ? nil : try PostgresServer())
        func create(_ name: String) throws -> String {
            let place = try server?.database(name) ?? directory.appending(name)
            let connection = try DatabaseConnection(place)
            for statement in [RequestTable.schema, "INSERT INTO holdfast_requests VALUES ('YQ==', 0)"] {
                try connection.run(statement)
            }
            return place
        }
        try await WALDeployment.run(databases: create) { d in
            #expect(await [execute(d.us, "a", key: "ann"), execute(d.us, "first", key: "bob")] == [200, 400])
            try await d.expectEqual("first=1")
        }
        withExtendedLifetime(server) {}
    }

    @Test("a write that draws from a sequence is refused, and those beside it are not") func sequences() async throws {
        let settings: WALRegion.Settings = { $1.excludedFromComparison = ["audit.id", "tickets"] }
        try await TestEngine.postgres.run(settings: settings) { d in
            let schema = [
                "CREATE TABLE users (id SERIAL)", "CREATE TABLE posts (id INT GENERATED ALWAYS AS IDENTITY)",
                "CREATE TABLE audit (id SERIAL)", "CREATE SEQUENCE numbers", "CREATE SEQUENCE tickets",
            ]
            try await d.us.submit("schema", schema.joined(separator: " ;; "))
            let writes = [
                "INSERT INTO users DEFAULT VALUES": "users.id", "INSERT INTO posts DEFAULT VALUES": "posts.id",
                "SELECT nextval('numbers')": "numbers", "INSERT INTO users VALUES (7)": nil,
                "INSERT INTO audit DEFAULT VALUES": nil, "SELECT nextval('tickets')": nil,
            ]
            await withDiscardingTaskGroup { group in
                for (write, name) in writes {
                    group.addTask {
                        do {
                            try await d.us.submit(write, write + " ;; " + WALRegion.count("done"))
                            #expect(name == nil, "\(write)")
                        } catch {
                            #expect(error.submitStatus == 400 && "\(error)".contains("'\(name ?? "none")'"), "\(write)")
                        }
                    }
                }
            }
            try await d.expectEqual("done=3", "first=1")
            for region in d.regions { #expect(try region.sql.run("SELECT id FROM users") == ["7"]) }
        }
    }

    @Test("rows that a policy hides from the service count too") func hiddenRows() async throws {
        let server = try PostgresServer()
        func create(_ name: String) throws -> String {
            let place = try server.database(name)
            let connection = try DatabaseConnection(place)
            let statements = [
                "CREATE ROLE service_\(name)", "GRANT ALL ON SCHEMA public TO service_\(name)",
                "CREATE TABLE users (id INT)", "ALTER TABLE users ENABLE ROW LEVEL SECURITY",
                "GRANT ALL ON users TO service_\(name)",
            ]
            for statement in statements { try connection.run(statement) }
            if name != "eu" { try connection.run("INSERT INTO users VALUES (1)") }
            return place + " options=-crole=service_\(name)"
        }
        try await WALDeployment.start(databases: create) { d in
            try await d.us.write("first")
            #expect(try await d.marked == ["eu"])
        }
        withExtendedLifetime(server) {}
    }

    @Test(
        "a region that lacks the rows from before the replication is marked",
        arguments: [TestEngine.sqlite, .postgres]
    )
    func existingRows(engine: TestEngine) async throws {
        let (directory, server) = (try TemporaryDirectory(), engine.isSQLite ? nil : try PostgresServer())
        func create(_ name: String) throws -> String {
            let place = try server?.database(name) ?? directory.appending(name)
            let connection = try DatabaseConnection(place)
            for table in ["migrations", "users"] { try connection.run("CREATE TABLE \(table) (id INT)") }
            try connection.run("INSERT INTO migrations VALUES (1)")
            if name != "eu" { try connection.run("INSERT INTO users VALUES (1), (2)") }
            return place
        }
        try await WALDeployment.start(databases: create) { d in
            try await d.us.write("first")
            try await d.ap.expectSoon { try d.ap.items == ["first=1"] }
            #expect(try await d.marked == ["eu"])
            #expect(try d.eu.items == [])
            await #expect(throws: HoldfastError.self) { try await d.controller.switchover(to: "eu") }
        }
        withExtendedLifetime(server) {}
    }
}
