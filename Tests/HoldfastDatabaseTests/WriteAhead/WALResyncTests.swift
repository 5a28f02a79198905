import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("Databases that differ from the write-ahead log", .timeout(minutes: 20), .throttled, .needsPython)
struct WALResyncTests {
    @Test(
        "R1, R5 and R6: an idle store marks a wrong database, and clears the mark once it is replaced",
        arguments: Rounds.quarter(["log_index = 0, tag = 0", "tag = tag + 1", "log = log + 1"])
    )
    func probed(change: String) async throws {
        try await WALDeployment.run { d in
            try d.eu.sql.run("UPDATE holdfast_position SET \(change)")
            try await d.eu.expectSoon { try await d.marked == ["eu"] }
            #expect(await code { try await d.controller.clearResync("eu") } == .illegalTransition)
            try await d.us.submit("a")
            try await d.eu.restore(try d.us.backup())
            try await d.expectEqual("a=1", "first=1")
        }
    }

    @Test("R5: a database applies nothing behind a gap in its queue") func gap() async throws {
        try await WALDeployment.run { d in
            // Without the pause, the replay could read "a" before it is dropped, and its delivery would close the gap.
            try await d.controller.pause("eu")
            try await d.controller.setLimits(QueueLimits(entriesMax: 1, overflow: .dropOldest), for: "eu")
            for request in ["a", "b"] { try await d.us.submit(request) }
            try await d.controller.resume("eu")
            try await d.eu.expectSoon { try await d.wal.cursors["eu"] != nil }
            #expect(try d.eu.items == ["first=1"])
            #expect(try await d.marked == ["eu"])
        }
    }

    @Test("R5: an entry that fails in a secondary is retried, and neither marks the region nor becomes a dead letter")
    func retried() async throws {
        try await WALDeployment.run { d in
            var settings = ReplaySettings.standard
            (settings.attemptsMax, settings.exhaustion) = (1, .park)
            try await d.controller.setReplaySettings(settings, for: "eu")
            d.eu.faults.withLock { $0.failingStatement = "INSERT INTO items" }
            try await d.us.submit("a")
            try await d.expectEqual("a=1", "first=1")
            #expect(try await d.controller.history().allSatisfy { $0.kind != .resyncNeeded })
            #expect(d.eu.responses.withLock { $0.contains { $0.contains("could not apply the entry at index 2") } })
        }
    }

    @Test("R7: a restored primary is replaced, and a marked region cannot become the primary") func promotion()
        async throws
    {
        try await WALDeployment.run { d in
            let (controller, backup) = (try d.controller, try d.us.backup())
            try await d.us.submit("a")
            try await d.expectEqual("a=1", "first=1")
            try await d.eu.restore()
            try await d.eu.expectSoon { try await d.marked == ["eu"] }
            #expect(await code { try await controller.demoteAndPromote("us", to: "eu", force: true) } == .needsResync)
            #expect(try await controller.plan().regions.filter { $0.obstacle == nil }.map(\.status.region) == ["ap"])
            try await d.us.restore(backup)
            try await d.us.expectSoon { controller.epoch == 2 }
            try #require(controller.actingPrimary == "ap")
            try await d.ap.write("b")
            for region in [d.us, d.eu] { try await region.restore(try d.ap.backup()) }
            try await d.expectEqual("a=1", "b=1", "first=1")
        }
    }

    @Test("a full queue stops all writes, unless its region needs a resync") func full() async throws {
        try await WALDeployment.run { d in
            d.eu.faults.withLock { $0.isUnreachable = true }
            try await d.controller.setLimits(QueueLimits(entriesMax: 1), for: "eu")
            try await d.us.submit("a")
            #expect(await code { try await d.us.submit("b") } == .full)
            try await d.eu.restore()
            d.eu.faults.withLock { $0.isUnreachable = false }
            try await d.eu.expectSoon { try await d.marked == ["eu"] }
            for request in ["b", "c"] { try await d.us.submit(request) }
            try await d.eu.restore(try d.us.backup())
            try await d.expectEqual("a=1", "b=1", "c=1", "first=1")
        }
    }

    @Test("a new region gets every later entry, and is marked until its database has been verified") func added()
        async throws
    {
        try await WALDeployment.run { d in
            var configuration = try d.controller.configuration
            configuration.regions.append("sa")
            try await d.controller.configure(configuration)
            try await d.us.submit("a")
            #expect(try await d.marked == ["sa"])
            #expect(try await d.controller.pendingCount(for: "sa") == 1)
        }
    }
}
