#if GRDB
import Dispatch
import GRDB
import Holdfast
import HoldfastGRDB
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("The backend for GRDB", .throttled, .needsPython) struct GRDBTests {
    @Test("it passes the conformance suite") func conformance() async throws {
        let directory = try TemporaryDirectory()
        let suite = ConnectionConformance { try .grdb(path: directory.appending("data")) { _, _ in nil } }
        for test in suite.cases { try await test.run() }
    }

    @Test("the conformance suite notices a wrong report of violations", arguments: [true, false])
    func wrongViolations(answer: Bool) async throws {
        let directory = try TemporaryDirectory()
        let suite = ConnectionConformance {
            var backend = try ReplicatedDatabase.Backend.grdb(path: directory.appending("data")) { _, _ in nil }
            backend.hasDeferredViolations = { answer }
            return backend
        }
        await #expect(throws: ConformanceFailure.self) { try await suite.cases.last?.run() }
    }

    @Test("a batch occupies the connection's queue only if no target queue can be shared with readers")
    func targetQueue() throws {
        let directory = try TemporaryDirectory()
        func hasExecutor(_ configure: (inout Configuration) -> Void) throws -> Bool {
            var configuration = Configuration()
            configure(&configuration)
            let path = directory.appending("data")
            let backend = try ReplicatedDatabase.Backend.grdb(path: path, configuration: configuration) { _, _ in nil }
            return backend.executor != nil
        }
        #expect(try hasExecutor { _ in })
        #expect(try !hasExecutor { $0.targetQueue = DispatchQueue(label: "shared") })
        #expect(try !hasExecutor { $0.writeTargetQueue = DispatchQueue(label: "shared") })
    }

    @Test("batches stay on the backend's executor, and the append to the store leaves it")
    func executor() async throws {
        let directory = try TemporaryDirectory()
        let key = DispatchSpecificKey<String>()
        let queue = DispatchQueue(label: "writes")
        queue.setSpecific(key: key, value: "on the queue")
        let places = Lock<Set<String>>([])
        @Sendable func record(_ step: String) {
            places.withLock { _ = $0.insert("\(step) \(DispatchQueue.getSpecific(key: key) ?? "elsewhere")") }
        }
        var backends: [String: ReplicatedDatabase.Backend] = [:]
        for name in ["us", "eu"] {
            backends[name] = try .grdb(path: directory.appending(name)) { db, write in
                try db.execute(sql: write.valueText)
                return nil
            }
            backends[name]?.executor = ClosureExecutor { queue.async(execute: $0) }
            let hasViolations = try #require(backends[name]).hasDeferredViolations
            backends[name]?.hasDeferredViolations = {
                record(name)
                return try await hasViolations?() == true
            }
        }
        let settings: WALRegion.Settings = { [backends] in $1 = backends[$0.rawValue] ?? $1 }
        try await WALDeployment.run(databases: directory.appending, settings: settings) { d in
            d.us.faults.withLock {
                $0.nextAppend = { message, link in
                    record("append")
                    return try await link(message)
                }
            }
            try await d.us.submit("a")
            try await d.expectEqual("a=1", "first=1")
        }
        #expect(places.withLock { $0 } == ["us on the queue", "eu on the queue", "append elsewhere"])
    }

    @Test("cancelling the service interrupts a statement that would never end") func cancellation() async throws {
        let directory = try TemporaryDirectory()
        let isRunning = Lock(false)
        let backend = try ReplicatedDatabase.Backend.grdb(path: directory.appending("us")) { db, write in
            db.add(
                function: DatabaseFunction("started") { _ in
                    isRunning.withLock { $0 = true }
                    return nil
                }
            )
            try db.execute(sql: write.valueText)
            return nil
        }
        let settings: WALRegion.Settings = { if $0 == "us" { $1 = backend } }
        var request: Task<UInt64, any Error>?
        try await WALDeployment.run(databases: directory.appending, settings: settings) { d in
            let endless = "DELETE FROM items; \(WALRegion.numbers(.max)) SELECT count(started()) FROM s"
            request = Task { try await d.us.submit("endless", endless) }
            try await until { isRunning.withLock { $0 } }
        }
        await #expect(throws: HoldfastError.self) { try await request?.value }
        #expect(try await backend.connection("SELECT id FROM items") == ["first"])
    }

    @Test("as the primary, it returns results, rejects violations, and keeps the same rows as another driver")
    func primary() async throws {
        let directory = try TemporaryDirectory()
        let backend = try ReplicatedDatabase.Backend.grdb(path: directory.appending("us")) { db, write in
            try String.fetchAll(db, sql: write.valueText).first.map { Array($0.utf8) }
        }
        let settings: WALRegion.Settings = { if $0 == "us" { $1 = backend } }
        try await WALDeployment.run(databases: directory.appending, settings: settings) { d in
            let sql = "INSERT INTO items VALUES ('a', 1) RETURNING id"
            let done = try await d.us.database.execute(
                request: "a",
                key: "k",
                value: sql.utf8,
                timeoutMilliseconds: 600_000
            )
            #expect(done.result == Array("a".utf8))
            await #expect(throws: DatabaseError.self) { try await d.us.submit("b", sql) }
            try await d.us.submit("c", "CREATE TABLE late (item REFERENCES items DEFERRABLE INITIALLY DEFERRED)")
            try await d.settle()
            for region in d.regions { try region.sql.run("INSERT INTO late VALUES ('an old orphan')") }
            try await d.us.submit("d")
            await #expect(throws: DeferredConstraintViolation.self) {
                try await d.us.submit("e", "UPDATE late SET item = 1")
            }
            try await d.expectEqual("a=1", "d=1", "first=1")
            #expect(try await d.verify().differences.isEmpty)
        }
    }
}
#endif
