import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("A region that cannot apply writes is not the primary", .throttled, .needsPython) struct WALFitnessTests {
    @Test("a stuck region is promoted only by force, and is then replaced") func stuck() async throws {
        try await WALDeployment.run { d in
            let controller = try d.controller
            try d.eu.sql.run("INSERT INTO items VALUES ('a', 1)")
            try await d.us.submit("a", "INSERT INTO items VALUES ('a', 1)")
            try await until { try await controller.statistics().contains { $0.attempts >= WALState.stuckAttempts } }
            await #expect(throws: HoldfastError.self) { try await controller.demoteAndPromote("us", to: "eu") }
            #expect(
                try await controller.plan().regions.filter { $0.obstacle == nil }.map(\.status.region) == ["ap"]
            )
            try await controller.demoteAndPromote("us", to: "eu", force: true)
            var configuration = controller.configuration
            (configuration.automaticFailover, configuration.suspectAfterMilliseconds) = (true, 2000)
            try await controller.configure(configuration)
            try await until { controller.actingPrimary != "eu" }
        }
    }

    @Test("an error that is not about the entry does not make a region stuck") func failing() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.beforeStatement = { _, _ in throw WALRegion.Injected() } }
            try await d.us.submit("a")
            let sends = d.eu.responses.withLock { $0.count }
            try await until { d.eu.responses.withLock { $0.count } > sends + 3 }
            #expect(try await d.controller.statistics().allSatisfy { $0.attempts == 0 })
        }
    }

    @Test("a table that only one region cannot read is reported", arguments: Rounds.quarter([0, 1]))
    func unreadable(index: Int) async throws {
        try await WALDeployment.run { d in
            func fail(_ regions: [WALRegion], with message: String?) {
                for region in regions {
                    region.faults.withLock {
                        $0.beforeStatement = { statement, _ in
                            guard let message, statement.contains("\"items\"") else { return }
                            throw DatabaseConnection.Failure(message: message)
                        }
                    }
                }
            }
            let region = d.regions[index]
            try await d.us.submit("a")
            fail([region], with: "database is locked")
            #expect(try await d.verify().differences.isEmpty)
            fail([region], with: "out of memory")
            #expect(try await d.verify().differences.map(\.region) == [region.name])
            fail([region], with: nil)
            #expect(try await d.verify().differences.isEmpty)
            fail(d.regions, with: "out of memory")
            #expect(try await d.verify().differences.isEmpty)
        }
    }

    @Test("a corrupt primary is replaced, rejects nothing, and returns after a repair") func corrupt() async throws {
        let settings: WALRegion.Settings = { $1.isTransient = { _ in false } }
        try await WALDeployment.run(settings: settings) { d in
            let intact = try await replaceItems(in: d.us.sql, at: d.directory.appending("us"), with: Self.damage)
            let error = await #expect(throws: HoldfastError.self) { try await d.us.submit("a") }
            try #require(error?.submitStatus == 503)
            try await d.us.expectSoon { try await d.marked == ["us"] }
            #expect(try await d.wal.diagnosis(of: "us").contains("corruption"))
            try await d.eu.write("a")
            let connection = d.us.database.connection
            try await connection.corruption.retest(on: connection)
            #expect(connection.corruption.error != nil)
            _ = try await replaceItems(in: d.us.sql, at: d.directory.appending("us"), with: intact)
            try await connection.corruption.retest(on: connection)
            try await d.expectEqual("a=1", "first=1")
        }
    }

    @Test("corruption that a sample meets counts once it is confirmed") func sampled() async throws {
        let directory = try TemporaryDirectory()
        let region = try WALRegion("us", at: directory.appending("us")) { _ in [] }
        try region.sql.run(WALRegion.count("a"))
        _ = try await replaceItems(in: region.sql, at: directory.appending("us"), with: Self.damage)
        var probe = WALDelivery(to: "us", log: 0, .probe(WALPosition()))
        probe.scan = RowScan(cursor: .start, milliseconds: 0)
        let connection = region.database.connection
        #expect(try await connection.receive(probe).sample?.ranges.first?.skipReason != nil)
        #expect(try await connection.receive(probe).matchesLog)
        try await connection.corruption.retest(on: connection)
        #expect(try await !connection.receive(probe).matchesLog)
        region.faults.withLock {
            $0.beforeStatement = { statement, _ in
                if statement.contains("items") { throw DatabaseConnection.Failure(message: "database is locked") }
            }
        }
        try await connection.corruption.retest(on: connection)
        #expect(connection.corruption.error != nil, "a retest that meets a lock proves no repair")
    }

    // This is not a constant, because the leak sanitizer does not recognise the tagged pointer in a static `Data`.
    private static var damage: Data { Data(repeating: 63, count: 4096) }

    /// Overwrites the page of the table `items`, and returns its previous content.
    private func replaceItems(in database: DatabaseConnection, at path: String, with bytes: Data) async throws -> Data {
        let pages = try database.run("SELECT rootpage FROM sqlite_master WHERE name = 'items'")
        let offset = (try #require(pages.first.flatMap { UInt64($0) }) - 1) * 4096
        _ = try await beside { try database.run("PRAGMA wal_checkpoint(TRUNCATE)") }
        let file = try #require(FileHandle(forUpdatingAtPath: path))
        try file.seek(toOffset: offset)
        let old = try #require(try file.read(upToCount: 4096))
        try file.seek(toOffset: offset)
        try file.write(contentsOf: bytes)
        // A commit on this connection empties the page cache of the region's connection.
        _ = try await beside { try database.run("PRAGMA user_version = \(bytes[0])") }
        return old
    }
}
