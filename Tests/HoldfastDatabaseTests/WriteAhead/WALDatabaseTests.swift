import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase
@testable import HoldfastReceiver

@Suite("Write-ahead replication and the faults of a database", .throttled, .needsPython) struct WALDatabaseTests {
    private typealias Failure = DatabaseConnection.Failure

    @Test("the application's own error is final whatever its text, unless it wraps the driver's") func own()
        async throws
    {
        enum Refusal: Error, CustomStringConvertible {
            case text(String), wrapped(any Error)

            var description: String { if case .text(let text) = self { text } else { "The order was not saved." } }
        }
        let directory = try TemporaryDirectory()
        let backend = try DatabaseConnection(directory.appending("data")).backend
        for (text, cause) in [("database is locked", ErrorCause.contention), ("file is not a database", .corruption)] {
            #expect(await backend.cause(of: Refusal.text(text)) == .write)
            #expect(await backend.cause(of: Refusal.wrapped(Failure(message: text))) == cause)
        }
    }

    @Test("a request that meets a lock is retried, and others go ahead of it", TestEngine.needsPostgres)
    func transient() async throws {
        try await TestEngine.postgres.run { d in
            for statement in ["BEGIN", "SELECT id FROM items FOR UPDATE"] { try d.us.sql.run(statement) }
            let update = "SET LOCAL lock_timeout = 1 ;; " + WALRegion.count("first")
            let error = await #expect(throws: HoldfastError.self) {
                try await d.us.database.submit(request: "a", key: "k", value: update.utf8, timeoutMilliseconds: 200)
            }
            #expect(error?.submitStatus == 503)
            async let blocked = d.us.submit("a", update)
            try await d.us.submit("b")
            try d.us.sql.run("ROLLBACK")
            _ = try await blocked
            try await d.expectEqual("b=1", "first=2")
        }
    }

    @Test("the application's classification of an error takes precedence") func classified() async throws {
        let settings: WALRegion.Settings = { $1.isTransient = { $0 is WALRegion.Injected } }
        try await WALDeployment.run(settings: settings) { d in
            d.us.faults.withLock { $0.failingStatement = "INSERT INTO items" }
            try await d.us.submit("a")
            let error = await #expect(throws: Failure.self) {
                try await d.us.submit("b", "SELECT [database is locked]")
            }
            #expect(error?.submitStatus == 409)
            try await d.expectEqual("a=1", "first=1")
        }
    }

    @Test("a primary with a full database is replaced, and not by a region whose database is down") func failover()
        async throws
    {
        var impatient = FailoverConfiguration(local: "ap", firstPrimary: "us", regions: ["us", "eu", "ap"])
        impatient.suspectAfterMilliseconds = 1500
        try await WALDeployment.run(configuration: impatient) { d in
            d.eu.faults.withLock { $0.beforeStatement = { _, _ in throw WALRegion.Injected() } }
            try await until { d.eu.database.databaseFailure != nil }
            let controller = try d.controller
            var configuration = controller.configuration
            @Sendable func isSilent(_ region: RegionID) async -> Bool {
                await controller.health().regions.contains { $0.region == region && $0.problems.contains(.silent) }
            }
            d.us.faults.withLock {
                $0.beforeStatement = { _, connection in try connection.run("PRAGMA max_page_count = 1") }
            }
            let large = "CREATE TABLE large AS SELECT zeroblob(20000) AS data"
            let writing = Task { try await d.us.submit("a", large) }
            try await until { d.us.database.databaseFailure != nil }
            for region: RegionID in ["eu", "us"] { try await until { await isSilent(region) } }
            configuration.automaticFailover = true
            try await controller.configure(configuration)
            try await until { controller.actingPrimary != "us" }
            #expect(controller.actingPrimary == "ap")
            #expect(await #expect(throws: HoldfastError.self) { try await writing.value }?.region == "ap")
            configuration.automaticFailover = false
            try await controller.configure(configuration)
            try await d.ap.write("a", large)
            d.eu.faults.withLock { $0.beforeStatement = nil }
            d.us.faults.withLock {
                $0.beforeStatement = { _, connection in try connection.run("PRAGMA max_page_count = 10000") }
            }
            try await until { await controller.health().isGood }
            #expect(try await d.verify().differences.isEmpty)
        }
    }

    @Test("the region that has the store is alive only if its database works") func home() async throws {
        let directory = try TemporaryDirectory()
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"], suspectAfterMilliseconds: 1000),
            options: .small
        )
        _ = try await controller.commit(.wal(.start(nonce: 1)))
        let broken = ReplicatedDatabase.Backend(connection: { _ in throw WALRegion.Injected() }, apply: { _ in nil })
        let sink = try WALRegion("eu", at: directory.appending("eu")) { _ in [] }
        sink.faults.withLock { $0.isUnreachable = true }
        let database = ReplicatedDatabase(controller, sinks: ["us": sink, "eu": sink], backend: broken)
        let running = Task { try await database.run() }
        try await until { await controller.health().regions.allSatisfy { $0.problems.contains(.silent) } }
        running.cancel()
        try await running.value
    }

    @Test("a delivery commits although its task is cancelled") func cancelled() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("a")
            let head = try await LocalQueues(try d.controller).readHead(
                "eu",
                from: nil,
                entriesMax: 1,
                bytesMax: 1 << 20
            )
            let entries = try head.entries.map { try WALEntry($0.write) }
            let message = WALDelivery(to: "eu", log: try await d.wal.id, .entries(entries)).encoded
            let task = Lock<Task<Int, Never>?>(nil)
            d.eu.faults.withLock { faults in
                faults.beforeStatement = { statement, _ in
                    if statement.hasPrefix("INSERT INTO items") { task.withLock { $0 }?.cancel() }
                    try Task.checkCancellation()
                }
            }
            task.withLock { $0 = Task { await d.eu.database.respond(to: message, from: .anybody).status } }
            #expect(await task.withLock { $0 }?.value == 200)
            #expect(try d.eu.items == ["a=1", "first=1"])
            // A sink of plain writes would take status 200 for a delivery.
            #expect(await d.eu.database.respond(to: #"{"key":"k","value":"v"}"#.utf8, from: .anybody).status == 500)
            let stranger = Caller(authorization: nil, expecting: "secret")
            #expect(await d.eu.database.respond(to: message, from: stranger).status == 401)
        }
    }

    @Test("a committed entry is confirmed while a transaction holds the connection") func busy() async throws {
        try await WALDeployment.run { d in
            let probe = WALDelivery(to: "us", log: try await d.wal.id, .probe(try #require(try await d.wal.head)))
            let fits = Lock(false)
            d.us.faults.withLock { faults in
                faults.nextAppend = { message, link in
                    let response = try await d.us.database.connection.receive(probe)
                    fits.withLock { $0 = response.matchesLog }
                    return try await link(message)
                }
            }
            try await d.us.submit("a")
            #expect(fits.withLock { $0 })
        }
    }

    @Test("requests share transactions again after one that is too large for a queue") func groupCommit() async throws {
        try await WALDeployment.run { d in
            try await d.controller.setLimits(QueueLimits(bytesMax: 64 << 10), for: "eu")
            var random = SplitMix64(seed: 1)
            let large = "SELECT 'x' -- " + (0..<12_000).map { _ in String(random.next()) }.joined()
            /// Submits requests while the writer waits for the store, and returns the number of their appends.
            func appends(_ name: String, _ values: [String]) async throws -> Int {
                let (requests, before) = (Lock<[Task<UInt64?, Never>]>([]), d.us.appends.withLock { $0.count })
                d.us.faults.withLock { faults in
                    faults.nextAppend = { message, link in
                        let tasks = values.enumerated().map { n, sql in
                            Task { try? await d.us.submit("\(name)\(n)", sql) }
                        }
                        requests.withLock { $0 = tasks }
                        try await until { d.us.database.writer.pendingRequests.withLock { $0.count == values.count } }
                        return try await link(message)
                    }
                }
                try await d.us.submit(name)
                for (request, value) in zip(requests.withLock { $0 }, values) {
                    #expect(await (request.value == nil) == (value == large))
                }
                return d.us.appends.withLock { $0.count } - before - 1
            }
            let small = [String](repeating: "SELECT 'x'", count: 30)
            #expect(try await appends("a", small + [large]) > 1)
            #expect(try await appends("b", small) == 1)
        }
    }
}
