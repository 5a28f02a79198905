import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("Writing through a write-ahead log", .timeout(minutes: 20), .throttled, .needsPython) struct WALWriteTests {
    private typealias Refusal = DatabaseConnection.Failure

    private static let postgres = ConditionTrait.integration(needs: "PostgreSQL and Python's psycopg")

    /// Submits a request, and returns the task together with the store's response to the first append.
    private func attempt(_ region: WALRegion, _ request: String) async throws -> (Task<UInt64, any Error>, String) {
        let known = region.appends.withLock { $0.count }
        let task = Task { try await region.write(request) }
        try await until { region.appends.withLock { $0.count > known } }
        return (task, region.appends.withLock { $0[known] })
    }

    @Test("R2: a request has one effect, although it is repeated concurrently and after a failover")
    func repeated() async throws {
        try await WALDeployment.run { d in
            try await withThrowingDiscardingTaskGroup { group in
                for _ in 0..<4 { group.addTask { try await d.us.submit("a") } }
            }
            try await d.controller.demoteAndPromote("us", to: "eu")
            let index = try await d.eu.write("a")
            try await d.ap.database.wait(for: index, timeoutMilliseconds: 600_000)
            #expect(try d.ap.items == ["a=1", "first=1"])
            // These two spellings of one letter are equal for Swift, but they are different IDs.
            try await withThrowingDiscardingTaskGroup { group in
                for id in ["x", "\u{E9}", "e\u{301}"] {
                    group.addTask { try await d.eu.submit(id, WALRegion.count("b")) }
                }
            }
            try await d.expectEqual("a=1", "b=3", "first=1")
        }
    }

    @Test("R2: on SQLite, a refused request leaves nothing, and the others of its transaction commit")
    func refusedOnSQLite() async throws { try await WALDeployment.run(refused) }

    @Test(
        "R2: on PostgreSQL, a refused request leaves nothing, and the others of its transaction commit",
        Self.postgres
    )
    func refusedOnPostgres() async throws {
        let server = try PostgresServer()
        try await WALDeployment.run(databases: server.database, refused)
    }

    private func refused(_ d: WALDeployment) async throws {
        let children = "CREATE TABLE children (parent TEXT REFERENCES items DEFERRABLE INITIALLY DEFERRED)"
        try await d.us.submit("schema", children)
        let requests = [
            "a": WALRegion.count("a"),
            "duplicate": WALRegion.count("half") + " ;; INSERT INTO items VALUES ('first', 1)",
            "orphan": "INSERT INTO children VALUES ('nobody')",
            "child first": "INSERT INTO children VALUES ('b') ;; " + WALRegion.count("b"),
        ]
        let refused = await withTaskGroup { group in
            for (id, value) in requests { group.addTask { (try? await d.us.submit(id, value)) == nil ? [id] : [] } }
            return await group.reduce([], +).sorted()
        }
        #expect(refused == ["duplicate", "orphan"])
        try await d.expectEqual("a=1", "b=1", "first=1")
        #expect(try await d.wal.head?.index == 4)
    }

    @Test("R2: a request that makes SQLite roll back the whole transaction is refused alone") func aborting()
        async throws
    {
        try await WALDeployment.run { d in
            async let other = d.us.submit("a")
            await #expect(throws: Refusal.self) {
                try await d.us.submit("b", "INSERT OR ROLLBACK INTO items VALUES ('first', 1)")
            }
            _ = try await other
            try await d.expectEqual("a=1", "first=1")
        }
    }

    @Test("R2: a request is not rejected for rows that the primary had before it caught up") func stale() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("release", "DELETE FROM items")
            try await d.controller.demoteAndPromote("us", to: "eu")
            let writing = Task { try await d.eu.write("take", "INSERT OR ROLLBACK INTO items VALUES ('first', 7)") }
            try await until { d.eu.appends.withLock { !$0.isEmpty } }
            d.eu.faults.withLock { $0.isUnreachable = false }
            _ = try await writing.value
            try await d.expectEqual("first=7")
        }
    }

    @Test("R2: a request is not rejected because the writes before it have not committed", TestEngine.needsPostgres)
    func uncommitted() async throws {
        try await TestEngine.postgres.run { d in
            let requests = Lock<[Task<UInt64, any Error>]>([])
            d.us.faults.withLock { faults in
                faults.nextAppend = { message, link in
                    // Both requests wait for this append, and so share the next transaction.
                    for sql in ["ALTER TYPE mood ADD VALUE 'new'", "INSERT INTO items VALUES (CAST('new' AS mood), 1)"]
                    {
                        requests.withLock { $0.append(Task { try await d.us.submit(sql, sql) }) }
                        try await until {
                            d.us.database.writer.pendingRequests.withLock { $0.count } == requests.withLock { $0.count }
                        }
                    }
                    return try await link(message)
                }
            }
            try await d.us.submit("type", "CREATE TYPE mood AS ENUM ('old')")
            for request in requests.withLock({ $0 }) { _ = try await request.value }
            try await d.expectEqual("first=1", "new=1")
        }
    }

    @Test("R3: a promoted region writes only after it has applied its queue") func behind() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("a")
            try await d.controller.demoteAndPromote("us", to: "eu")
            let (writing, response) = try await attempt(d.eu, "b")
            try #require(response.contains("replayPending"))
            d.eu.faults.withLock { $0.isUnreachable = false }
            #expect(try await writing.value == 3)
            try await d.expectEqual("a=1", "b=1", "first=1")
        }
    }

    @Test("R3 and R4: a former primary that still trusts its lease can neither write, confirm nor refuse")
    func formerPrimary() async throws {
        try await WALDeployment.run { d in
            d.us.faults.withLock { $0.keepsLease = true }
            try await d.controller.demoteAndPromote("us", to: "eu")
            for (request, value) in [("a", nil), ("first", nil), ("b", "INSERT INTO items VALUES ('first', 1)")] {
                let error = await #expect(throws: HoldfastError.self) { try await d.us.submit(request, value) }
                #expect(error?.code == .notLeader && error?.region == "eu", "\(request)")
            }
            try await d.expectEqual("first=1")
        }
    }

    @Test("R3: the store refuses a database that follows another log, even at the same position") func otherLog()
        async throws
    {
        try await WALDeployment.run { d in
            d.us.faults.withLock { $0.isUnreachable = true }
            try d.us.sql.run("UPDATE holdfast_position SET log = log + 1")
            let (writing, response) = try await attempt(d.us, "a")
            writing.cancel()
            #expect(response.contains("needsResync"))
            #expect(await code { try await writing.value } == .outcomeUnknown)
            #expect(try await d.wal.head?.index == 1)
        }
    }

    @Test("R4: after a timeout, a request has one effect whether or not its append arrived", arguments: [false, true])
    func timeout(hasArrived: Bool) async throws {
        try await WALDeployment.run { d in
            let log = try await d.wal.id
            d.us.faults.withLock { faults in
                faults.nextAppend = { message, link in
                    if hasArrived { _ = try await link(message) }
                    throw WALRegion.Injected()
                }
            }
            let writing = Task { try await d.us.submit("a") }
            defer { writing.cancel() }
            try await d.us.expectSoon { try d.us.items.contains("a=1") }
            #expect(try await writing.value == 2)
            try await d.expectEqual("a=1", "first=1")
            #expect(try await d.wal.id == log)
        }
    }

    @Test("R4: a request is confirmed only once the primary's database has it") func failedCommit() async throws {
        try await WALDeployment.run { d in
            d.us.faults.withLock { faults in
                faults.isUnreachable = true
                faults.nextAppend = { message, link in
                    d.us.faults.withLock { $0.failingStatement = "COMMIT" }
                    return try await link(message)
                }
            }
            let seen = Lock<[String]?>(nil)
            let writing = Task {
                try await d.us.submit("a")
                let items = try d.us.items
                seen.withLock { $0 = items }
            }
            try await until {
                seen.withLock { $0 != nil } || d.us.appends.withLock { $0.last?.contains("replayPending") == true }
            }
            d.us.faults.withLock { $0.isUnreachable = false }
            try await writing.value
            #expect(seen.withLock { $0 } == ["a=1", "first=1"])
            try await d.expectEqual("a=1", "first=1")
        }
    }

    @Test("R10: a refusal is final, although an earlier attempt of the request is still on its way") func fence()
        async throws
    {
        try await WALDeployment.run { d in
            let delayed = Lock<[UInt8]>([])
            d.us.faults.withLock { faults in
                faults.nextAppend = { message, _ in
                    delayed.withLock { $0 = message }
                    d.us.faults.withLock { $0.failingStatement = "INSERT INTO items" }
                    throw WALRegion.Injected()
                }
            }
            await #expect(throws: WALRegion.Injected.self) { try await d.us.submit("a") }
            let late = await LocalQueues(try d.controller).respond(toLinkMessage: delayed.withLock { $0 })
            #expect(late.starts(with: "error ".utf8))
            // A second process of the primary has not seen the new fence.
            let second = try WALRegion("us", at: d.directory.appending("us")) {
                await LocalQueues(try d.controller).respond(toLinkMessage: $0)
            }
            let running = Task { try await second.database.run() }
            try await second.write("b")
            running.cancel()
            try await running.value
            try await d.expectEqual("b=1", "first=1")
        }
    }

    @Test("invalid requests, other appends and other senders are refused, and change nothing") func invalid()
        async throws
    {
        try await WALDeployment.run { d in
            let large = String(repeating: "k", count: OutstandingWrite.keySizeMax + 1)
            #expect(await code { try await d.us.submit("") } == .invalidConfiguration)
            #expect(await code { try await d.us.database.submit(request: "a", key: large, value: []) } == .tooLarge)
            #expect(await code { try await d.eu.submit("a") } == .notLeader)
            #expect(await code { try await d.eu.database.wait(for: 2, timeoutMilliseconds: 0) } == .replayPending)
            #expect(await code { try await d.controller.append(key: "k", value: "v", to: "eu") } == .illegalTransition)
            for (message, expected) in [
                (#"replicate {"region":"ap","log":1}"#, HoldfastError.Code.invalidConfiguration),
                (#"{"origin":"us","sequence":1,"key":"k","value":"v"}"#, .malformedRequest),
            ] { #expect(await code { try await d.eu.database.receive(message.utf8, from: .anybody) } == expected) }
            let stranger = Caller(authorization: nil, expecting: "secret")
            #expect(await code { try await d.eu.database.receive([], from: stranger) } == .notPermitted)
            try await d.expectEqual("first=1")
            try await d.closeStore()
            let controller = try await RegionFailoverController.open(at: d.path, options: .small)
            let closures: [RegionID: ReplaySink] = ["eu": { _ in }]
            #expect(await code { try await ReplayService(controller, sinks: closures).run() } == .invalidConfiguration)
            await controller.close()
        }
    }

    @Test("a store or a database with undelivered writes of an outbox does not start a log") func undelivered()
        async throws
    {
        let deployment = try await Deployment(["us", "eu"])
        try await deployment.controller.append(key: "k", value: "v", to: "eu")
        let response = await LocalQueues(deployment.controller).respond(toLinkMessage: Array("wal-start {}".utf8))
        #expect(String(decoding: response, as: UTF8.self).contains("replayPending"))
        #expect(try await deployment.controller.pendingCount(for: "eu") == 1)
        await deployment.controller.close()
        let place = deployment.directory.appending("database")
        try await RegionDatabase(place).take("a")
        let region = try WALRegion("us", at: place) { _ in [] }
        #expect(await code { try await region.database.wait(for: 0) } == .replayPending)
    }
}
