import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("An outbox after a failover, a restore or a copy", .timeout(minutes: 20), .throttled, .needsPython)
struct OutboxRepairTests {
    private struct Link: ControllerLink {
        let home: RegionService

        func send(_ message: [UInt8]) async -> [UInt8] { await home.answer(message) }
    }

    private let directory: TemporaryDirectory
    private let (us, eu): (RegionDatabase, RegionDatabase)
    private let controller: RegionFailoverController
    private let log = LogLines()

    /// The store is in eu, and us leads.
    init() async throws {
        directory = try TemporaryDirectory()
        (us, eu) = (try RegionDatabase(directory.appending("us")), try RegionDatabase(directory.appending("eu")))
        var configuration = FailoverConfiguration(local: "eu", firstPrimary: "us", regions: ["us", "eu"])
        configuration.suspectAfterMilliseconds = 3_600_000
        let options = StoreOptions.testing(logger: log.logger)
        controller = try await .create(at: directory.appending("store"), configuration: configuration, options: options)
    }

    /// Runs `body` with the services of eu and us.
    private func run(_ body: (_ home: RegionService, _ away: RegionService) async throws -> Void) async throws {
        let home = RegionService(controller, sinks: ["us": us, "eu": eu], outbox: eu.outbox)
        let away = RegionService(
            "us",
            regions: ["eu"],
            controller: Link(home: home),
            outbox: us.outbox,
            logger: log.logger
        )
        let running = [away, home].map { service in Task { try await service.run() } }
        defer { for task in running { task.cancel() } }
        try await body(home, away)
        for task in running {
            task.cancel()
            try await task.value
        }
    }

    private func drain() async throws {
        try await until { try us.saved() + eu.saved() == 0 }
        try await until { try await controller.statistics().allSatisfy { $0.entries == 0 } }
    }

    private func sql(_ region: String, _ statements: String...) throws {
        let connection = try DatabaseConnection(directory.appending(region))
        for statement in ["BEGIN"] + statements + ["COMMIT"] { try connection.run(statement) }
    }

    @Test(
        "on PostgreSQL, a second change waits until the first one has its number",
        .integration(needs: "PostgreSQL and Python's psycopg")
    )
    func order() async throws {
        await controller.close()
        let server = try PostgresServer()
        let place = try server.database("us")
        let (first, second) = (try DatabaseConnection(place), try DatabaseConnection(place))
        for statement in OutboxTable.schema + ["BEGIN"] { try first.run(statement) }
        try second.run("SET lock_timeout = '1ms'")
        var hasRun = false
        try OutboxTable.save(request: "a", key: "k", value: [], query: first.run) {
            _ = try? OutboxTable.save(request: "b", key: "k", value: [], query: second.run) { hasRun = true }
        }
        #expect(!hasRun)
        withExtendedLifetime(server) {}
    }

    @Test("a promoted region writes only after it has applied its queue") func backlog() async throws {
        try await run { home, _ in
            try await controller.pause("eu")
            try await us.take("old")
            try await until { try us.saved() == 0 }
            try await controller.demoteAndPromote("us")
            try await until { home.lead?.epoch == 2 }
            let refusal = await #expect(throws: HoldfastError.self) {
                try await home.write(waitMilliseconds: 0) { _ in }
            }
            #expect(refusal?.code == .notLeader && refusal?.message.contains(" 1 write.") == true)
            try await controller.resume("eu")
            #expect(try await home.write(waitMilliseconds: 600_000) { _ in try eu.effects() } == ["old"])
        }
    }

    @Test("late writes of a former primary are counted, logged, and shown by doctor") func late() async throws {
        try await run { _, _ in
            try await us.take("in time")
            try await drain()
            try await controller.demoteAndPromote("us")
            for request in ["a", "b"] { try await us.take(request) }
            try await drain()
        }
        #expect(log.count("Writes of a former primary") > 0)
        let doctor = try await Tool.runBeside(["doctor", directory.appending("store")])
        #expect(doctor.lines.contains { $0.contains("region us") && $0.contains("2 writes from this region's outbox") })
    }

    @Test("after a restore under a running service, a new write is delivered, and a repeated one is not")
    func restored()
        async throws
    {
        try await us.take("a")
        try sql("us", "CREATE TABLE backup AS SELECT * FROM holdfast_outbox")
        try await run { _, _ in
            for request in ["b", "c"] { try await us.take(request) }
            try await drain()
            // The backup is from before 'a' was relayed. Without its request's ID, a second delivery would show.
            try sql("eu", "DELETE FROM holdfast_requests")
            let insertions = try ["d", "e", "f"].flatMap { try OutboxTable.insertion(key: "k", value: $0) }
            let connection = try DatabaseConnection(directory.appending("us"))
            let restore = [
                "INSERT INTO holdfast_outbox SELECT * FROM backup",
                "UPDATE holdfast_outbox_counter SET last = 1 WHERE id = 1",
            ]
            for statement in ["BEGIN"] + restore + insertions + ["COMMIT"] { try connection.run(statement) }
            try await drain()
            try await us.take("g")
            try await drain()
        }
        let effects = try DatabaseConnection(directory.appending("eu")).run("SELECT id FROM effects ORDER BY rowid")
        #expect(effects == ["a", "b", "c", "d", "e", "f", "g"])
        #expect(log.count("The database or the store was restored") == 1)
    }

    @Test("the outbox in a copy of another region's database is set aside, and later writes are sent") func copied()
        async throws
    {
        for statement in ["a", "b"] { try await us.take(statement) }
        // The mark of another region, and writes from before the service started.
        try sql("us", "INSERT INTO holdfast_outbox_counter VALUES (2, 7, 0)", "UPDATE holdfast_outbox SET made_ms = 1")
        try await run { home, _ in
            try await us.take("own")
            try await drain()
            #expect(try eu.effects() == ["own"])
        }
        let connection = try DatabaseConnection(directory.appending("us"))
        #expect(try connection.run("SELECT 'x' FROM holdfast_outbox_copied").count == 2)
        let applied = try DatabaseConnection(directory.appending("eu"))
        #expect(try applied.run("SELECT first || '-' || last FROM holdfast_applied WHERE origin = 'us'") == ["1-1"])
    }

    @Test("a gap in the applied writes is reported") func gap() async throws {
        try await eu.apply(
            [1, 2, 5, 6].map { OutstandingWrite(origin: "us", incarnation: 9, sequence: $0, key: "k", value: "v") }
        )
        try await run { home, _ in
            try await until { !home.appliedGaps.isEmpty }
            #expect(home.appliedGaps.map(\.sequences) == [3...4])
        }
        #expect(log.count("The database lacks writes") == 1)
    }
}
