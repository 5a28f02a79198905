import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@Suite("Resets of a write-ahead log", .timeout(minutes: 20), .throttled, .needsPython) struct WALResetTests {
    enum Loss: CaseIterable { case newStore, restoredBackup, olderFiles }

    @discardableResult
    private func execute(_ command: WALCommand, _ d: WALDeployment) async throws -> FailoverOutcome {
        try await LocalQueues(try d.controller).perform(.wal(command), adding: [])
    }

    private func replaceStore(_ d: WALDeployment) async throws {
        try await d.closeStore()
        try FileManager.default.removeItem(atPath: d.path)
        try await d.openStore()
        try await execute(.start(nonce: 1), d)
    }

    @Test(
        "R9: a store that lacks entries waits for all regions, and continues from the newest database",
        arguments: Rounds.quarter(Loss.allCases)
    )
    func lostStore(loss: Loss) async throws {
        try await WALDeployment.run { d in
            // The copy has an entry in the queue of us, which must not outlive the reset.
            d.us.faults.withLock { $0.isUnreachable = true }
            try await d.us.submit("a")
            let (copy, old) = (d.directory.appending("copy"), try await d.wal)
            try await d.closeStore()
            try FileManager.default.copyItem(atPath: d.path, toPath: copy)
            try await d.openStore()
            try await d.controller.demoteAndPromote("us", to: "eu")
            try await d.eu.write("b")
            try await d.ap.expectSoon { try d.ap.items.contains("b=1") }
            d.ap.faults.withLock { $0.isUnreachable = true }
            try await d.eu.submit("only in eu")
            try await d.closeStore()
            try FileManager.default.removeItem(atPath: d.path)
            if loss == .olderFiles { try FileManager.default.moveItem(atPath: copy, toPath: d.path) }
            if loss == .restoredBackup { _ = try StoreBackup.restore(copy, to: d.path, as: .random()) }
            for region in d.regions { region.faults.withLock { $0.isUnreachable = region !== d.ap } }
            try await d.openStore()
            try await execute(.start(nonce: 1), d)
            try await d.ap.expectSoon { try await d.wal.id != old.id }
            #expect(try await d.controller.pendingCount(for: "us") == 0)
            d.us.faults.withLock { $0.isUnreachable = false }
            try await d.us.expectSoon { try await d.controller.health().awaitedRegions == ["eu"] }
            d.eu.faults.withLock { $0.isUnreachable = false }
            try await d.eu.expectSoon { try await d.wal.head?.index == 4 }
            #expect(try await d.marked == ["ap", "us"] && d.controller.actingPrimary == "eu")
            #expect(try await d.wal.deployment == old.deployment)
            try await until { (try? await d.eu.submit("c")) != nil }
            for region in [d.us, d.ap] { try await region.restore(try d.eu.backup()) }
            try await d.expectEqual("a=1", "b=1", "c=1", "first=1", "only in eu=1")
        }
    }

    @Test("a foreign database neither wins a reset nor is changed by it", arguments: Rounds.quarter([false, true]))
    func foreign(isStoreNew: Bool) async throws {
        try await WALDeployment.run { d in
            try d.eu.sql.run("UPDATE holdfast_position SET deployment = 7, log = 8, log_index = 1000")
            let before = try d.eu.backup()
            if isStoreNew { try await replaceStore(d) } else { try await execute(.reset(ifLog: nil, nonce: 1), d) }
            for region in d.regions { try await region.expectSoon { try await d.wal.cursors[region.name] != nil } }
            try await execute(.skip("eu"), d)
            try await d.us.expectSoon { try await d.wal.head?.index == 1 }
            #expect(try await d.marked == ["eu"])
            #expect(try d.eu.backup() == before)
            #expect(await code { try await execute(.skip("eu"), d) } == .illegalTransition)
        }
    }

    @Test("R9: a late claim of an earlier reset, and a late response to an earlier send, change nothing") func late()
        async throws
    {
        try await WALDeployment.run { d in
            let wal = try await d.wal
            let claim = #"replicate {"region":"eu","log":2,"replacing":1,"deployment":\#(wal.deployment)}"#
            _ = try await d.eu.database.receive(claim.utf8, from: .anybody)
            #expect(try d.eu.sql.run("SELECT CAST(log AS TEXT) FROM holdfast_position") == ["\(wal.id)"])
            let report = WALCommand.Report(log: wal.id - 1, cursor: DatabaseCursor(), matchesLog: false, through: nil)
            #expect(try await execute(.report("eu", report), d).events.isEmpty)
        }
    }

    @Test("R9: a claim waits for the open transaction of another process, and reports what it has committed")
    func claimWaits() async throws {
        try await WALDeployment.run { d in
            let wal = try await d.wal
            try await d.closeStore()
            for statement in ["BEGIN", "UPDATE holdfast_position SET log_index = 2"] { try d.us.sql.run(statement) }
            let connection = try DatabaseConnection(d.directory.appending("us"))
            let (database, hasCommitted) = (d.us.sql, Lock(false))
            // The other process commits at the last moment: when the claim begins its transaction.
            let query: RegionService.Query = { statement in
                if statement == "BEGIN", !hasCommitted.withLock({ exchange(&$0, with: true) }) {
                    try database.run("COMMIT")
                }
                return try await beside { try connection.run(statement) }
            }
            struct NoLink: ControllerLink { func send(_ message: [UInt8]) -> [UInt8] { [] } }
            let claim = #"replicate {"region":"us","log":2,"replacing":\#(wal.id),"deployment":\#(wal.deployment)}"#
            let response = try await ReplicatedDatabase("us", controller: NoLink(), connection: query) { _ in }.receive(
                claim.utf8,
                from: .anybody
            )
            #expect(String(decoding: response, as: UTF8.self).contains(#""log":2,"position":{"index":2,"#))
        }
    }
}
