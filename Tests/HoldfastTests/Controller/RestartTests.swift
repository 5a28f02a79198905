import Glibc
import Holdfast
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("Restarts", .throttled) struct RestartTests {
    private func deployment() async throws -> Deployment { try await Deployment(["us", "eu", "ap"]) }

    @Test("after a restart the store has the same state") func everythingIsKept() async throws {
        let deployment = try await deployment()
        var controller = deployment.controller
        try await controller.append((1...20).map { write($0) }, to: ["eu", "ap"])
        try await controller.demoteAndPromote("us", ifEpoch: 1)
        try await controller.pause("ap", reason: "maintenance", until: Timestamp(milliseconds: 5))
        try await controller.setLimits(QueueLimits(entriesMax: 30, overflow: .dropOldest), for: "eu")
        let history = try await controller.history()
        let statistics = try await controller.statistics()
        let statuses = controller.statuses
        let id = controller.storeID
        controller = try await deployment.reopened()
        #expect(controller.statuses == statuses)
        #expect(controller.epoch == 2)
        #expect(controller.storeID == id)
        #expect(try await controller.history() == history)
        #expect(try await controller.statistics() == statistics)
        // Check the settings themselves too: if they were never stored, they would also be equal before and after.
        #expect(history.count == 3)
        let ap = try #require(statistics.first { $0.region == "ap" })
        let eu = try #require(statistics.first { $0.region == "eu" })
        #expect(ap.isPaused && ap.pauseReason == "maintenance" && ap.pausedUntil == Timestamp(milliseconds: 5))
        #expect(eu.limits == QueueLimits(entriesMax: 30, overflow: .dropOldest))
        #expect([ap.entries, eu.entries] == [20, 20])
        await controller.close()
    }

    @Test("the silence of a region before a restart counts, and the downtime does not") func silence() async throws {
        let deployment = try await deployment()
        deployment.time.advance(milliseconds: 10_000)
        #expect(try await deployment.controller.tick() == [])
        await deployment.controller.close()
        deployment.time.advance(milliseconds: 3_600_000)
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        #expect(try await controller.tick() == [])
        deployment.time.advance(milliseconds: 4_999)
        #expect(try await controller.tick() == [])
        try await controller.heartbeat("eu")
        deployment.time.advance(milliseconds: 1)
        #expect(try await controller.tick().map(\.region) == ["ap", "us"])
        await controller.close()
    }

    @Test("a crash loop does not hide a region's silence") func crashLoop() async throws {
        let deployment = try await deployment()
        await deployment.controller.close()
        var suspects: [RegionID?] = []
        // Each run is shorter than suspectAfter, and ends without a close: the copy is made while the store is open.
        var path = deployment.path
        for life in 1...8 where suspects.isEmpty {
            let controller = try await RegionFailoverController.open(
                at: path,
                options: Deployment.options,
                time: deployment.time
            )
            for _ in 0..<4 {
                deployment.time.advance(milliseconds: 1_000)
                suspects += try await controller.tick().map(\.region)
            }
            let copy = deployment.directory.appending("life-\(life)")
            try copyCrashed(path, to: copy)
            await controller.close()
            path = copy
        }
        #expect(suspects == ["ap", "eu", "us"])
    }

    @Test("a wall clock that is set back does not set back the controller's time") func wallClock() async throws {
        let deployment = try await deployment()
        deployment.time.advance(milliseconds: 7_000)
        try await deployment.controller.append([write(1)], to: "eu")
        let before = deployment.controller.now
        await deployment.controller.close()
        deployment.time.wallMilliseconds = 0
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        #expect(controller.now >= before)
        await controller.close()
    }

    @Test("a crash does not set back the controller's time") func timeAfterCrash() async throws {
        let deployment = try await deployment()
        for life in 1...6 {
            deployment.time.advance(milliseconds: 60)
            try await deployment.controller.append([write(UInt64(life))], to: "eu")
            let now = deployment.controller.now
            let copy = deployment.directory.appending("life-\(life)")
            try copyCrashed(deployment.path, to: copy)
            // With this wall clock, the controller's time is the stored one.
            let again = try await RegionFailoverController.open(
                at: copy,
                options: Deployment.options,
                time: ManualTime(wallMilliseconds: 0)
            )
            #expect(again.now >= now)
            #expect(again.now.milliseconds(since: now) <= 100)
            await again.close()
        }
        await deployment.controller.close()
    }

    @Test("heartbeats and quiet ticks need no transaction, but transitions do") func commits() async throws {
        let deployment = try await deployment()
        let controller = deployment.controller
        func transaction() async throws -> UInt64 {
            guard
                case .synced(let number) = try await controller.append([write(.random(in: 1...(.max)))], to: "eu")
                    .durability
            else { return 0 }
            return number
        }
        let before = try await transaction()
        for _ in 0..<1000 {
            deployment.time.advance(milliseconds: 1)
            try await controller.heartbeat("eu")
            try await controller.tick()
        }
        #expect(try await transaction() == before + 1)
        try await controller.heartbeat("eu")
        deployment.time.advance(milliseconds: 20_000)
        try await controller.tick()
        #expect(try await transaction() == before + 3)
        // Only the transitions are stored here: the commit before has already stored the silence.
        #expect(try await controller.heartbeat("eu").map(\.kind) == [.recovering])
        #expect(try await transaction() == before + 5)
        deployment.time.advance(milliseconds: 13_000)
        #expect(try await controller.heartbeat("eu").map(\.kind) == [.healthy])
        deployment.time.advance(milliseconds: 12_000)
        #expect(try await transaction() == before + 7)
        deployment.time.advance(milliseconds: 3_000)
        #expect(try await controller.tick().map(\.region) == ["eu"])
        #expect(try await transaction() == before + 9)
    }
}
