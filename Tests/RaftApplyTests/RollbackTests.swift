import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("Rolling plugs back to a snapshot", .throttled) struct RollbackTests {
    @Test("only a copy for a rollback replaces a newer state, and the callers go on") func replaces() async throws {
        let cluster = try await RollbackCluster()
        try await cluster.append(1...5)
        let backup = try cluster.backUp()
        try await cluster.append(6...9)
        try cluster.restore(backup)
        #expect(try await cluster.entries.count == 9)
        #expect(cluster.logged.count("An older snapshot was ignored") == 2)
        for plug in cluster.plugs { #expect(await ReplicatedController(plug).health().hasIgnoredRestore) }
        try await until { try await cluster.controller.statistics().filter(\.needsResync).count == 2 }
        try cluster.restore(try cluster.copy(backup))
        for plug in cluster.plugs { #expect(await !ReplicatedController(plug).health().hasIgnoredRestore) }
        try await cluster.controller.append([Replicas.write(5), Replicas.write(7)], to: "eu", ifEpoch: 2)
        #expect(try await cluster.entries.map(\.write) == [1, 2, 3, 4, 5, 7].map { Replicas.write($0) })
        #expect(try await cluster.controller.statistics().filter(\.needsResync).map(\.region) == ["ap", "eu"])
        #expect(cluster.logged.count("The rollback has taken the epoch back") == 0)
        #expect(try await cluster.end())
    }

    @Test("an ignored restore outlasts a restart, and the restore at a start causes none") func ignored() async throws {
        let cluster = try await HostedPlugs(count: 2)
        let backup = cluster.directory.appending("backup")
        try cluster[0].snapshot(to: backup)
        try cluster.commit("later")
        try cluster[0].restore(from: backup)
        await cluster.end()
        var concerns: [Int] = []
        for member in 0..<2 {
            let plug = try await Plugs.open(cluster.path(member), "m\(member)")
            plug.apply([], at: plug.durableIndex)
            try plug.restore(from: backup)
            concerns.append(await ReplicatedController(plug).health().concerns.count { $0.contains("restore") })
            await plug.close()
        }
        #expect(concerns == [1, 0])
    }

    @Test("a snapshot that is older than a repaired plug, but not than its application, is no ignored restore")
    func repaired() async throws {
        let cluster = try await HostedPlugs(count: 1)
        let (older, repair) = (cluster.directory.appending("older"), cluster.directory.appending("repair"))
        try cluster.commit("first")
        try cluster[0].sync()
        let first = cluster[0].durableIndex
        try cluster.commit("second")
        try cluster[0].snapshot(to: older)
        try cluster.commit("third")
        try cluster[0].snapshot(to: repair)
        await cluster.end()
        let plug = try await Plugs.open(cluster.path(1), "m1")
        try plug.restore(from: repair)
        try plug.apply(appending: [.put("first", "v")], to: ["eu"], at: first, time: Timestamp(milliseconds: 0))
        try plug.restore(from: older)
        #expect(await !ReplicatedController(plug).health().hasIgnoredRestore)
        await plug.close()
    }

    @Test("no command with a position from before a rollback has an effect, even after a second one") func late()
        async throws
    {
        let cluster = try await RollbackCluster()
        let controller = cluster.controller
        try await cluster.append(1...5)
        let backup = try cluster.backUp()
        let queue = try #require(try await controller.statistics().first { $0.region == "eu" }?.queue)
        for epoch in 1...2 as ClosedRange<UInt64> {
            try await cluster.append(6...9)
            let read = try await cluster.entries.map(\.position)
            let (first, last) = (read[0], read[8])
            try cluster.restore(try cluster.copy(backup, epochSeen: epoch))
            try await cluster.append(11...20)
            let commands: [FailoverCommand] = [
                .acknowledge("eu", through: first, batch: nil, ifEpoch: nil),
                .acknowledge(
                    "eu",
                    through: last,
                    batch: SentBatch(queue: queue, entries: 9, goneBefore: 0),
                    ifEpoch: nil
                ),
                .park("eu", ParkedEntries(queue: queue, positions: first...last, cause: .key, attempts: 1, reason: "")),
                .take("eu", through: .init(queue: queue, position: last)),
            ]
            for command in commands
                + Removal.Action.allCases.map({ .remove($0, [first, last], of: "eu", queue: queue) })
            {
                do throws(HoldfastError) { _ = try await controller.commit(command) } catch {
                    #expect(error.code == .positionOutOfRange)
                }
                #expect(try await cluster.entries.map(\.write.sequence) == Array(1...5) + (11...20), "\(command)")
            }
        }
        #expect(try await cluster.end())
    }

    @Test("a member refuses to acknowledge its own old batch, even if the positions repeat") func repeated()
        async throws
    {
        let cluster = try await RollbackCluster()
        let (controller, copy) = (cluster.controller, try cluster.copy(try cluster.backUp()))
        try cluster.restore(copy)
        try await cluster.append(1...5)
        let position = try #require(try await controller.head(of: "eu").last).position
        try cluster.restore(copy)
        try await cluster.append(11...20)
        let error = await #expect(throws: HoldfastError.self) {
            try await controller.acknowledge("eu", through: position)
        }
        #expect(error?.code == .staleToken)
        #expect(try await controller.head(of: "eu").count == 10)
        #expect(try await controller.acknowledge("eu", through: position).acknowledged == 5)
        #expect(try await cluster.end())
    }

    @Test("new writes are delivered, although an old batch was in flight") func delivering() async throws {
        let received = Lock<[UInt64]>([])
        let cluster = try await RollbackCluster { replica in
            let sink: ReplaySink = { batch in
                received.withLock { $0 += batch.entries.map(\.write.sequence) }
                // The region responds to the first batch only when that send is cancelled.
                if batch.entries.first?.write.sequence == 1 { await QueueSignal().wait(for: nil, after: 0) }
            }
            try await ReplayService(ReplicatedController(replica), sinks: ["eu": sink]).run()
        }
        var settings = ReplaySettings.standard
        settings.timeoutMilliseconds = 3_600_000
        try await cluster.controller.setReplaySettings(settings, for: "eu")
        let backup = try cluster.backUp()
        try await cluster.append(1...5)
        try await until { received.withLock { !$0.isEmpty } }
        try cluster.restore(try cluster.copy(backup))
        try await cluster.append(11...20)
        try await until { try await cluster.entries.isEmpty }
        #expect(received.withLock { Set($0).isSuperset(of: 11...20) })
        #expect(try await cluster.end())
    }

    @Test("the leader's work is cancelled and starts anew, even if it does not use the store") func restarts()
        async throws
    {
        let starts = Lock(0)
        let cancellations = Lock(0)
        let cluster = try await RollbackCluster { _ in
            await withTaskCancellationHandler {
                starts.withLock { $0 += 1 }
                await QueueSignal().wait(for: nil, after: 0)
            } onCancel: {
                cancellations.withLock { $0 += 1 }
            }
        }
        try await until { starts.withLock { $0 } > 0 }
        let before = starts.withLock { $0 }
        try cluster.restore(try cluster.copy(try cluster.backUp()))
        #expect(cancellations.withLock { $0 } >= before)
        try await until { starts.withLock { $0 } > before }
        #expect(try await cluster.end())
    }

    @Test("a replay gives up an acknowledgement beyond the end of a queue that has gone back") func beyondEnd()
        async throws
    {
        let cluster = try await RollbackCluster()
        // A copy that is used twice repeats its positions.
        let copy = try cluster.copy(try cluster.backUp())
        try cluster.restore(copy)
        let (received, responds) = (Lock<Set<UInt64>>([]), QueueSignal())
        let sink: ReplaySink = { batch in
            received.withLock { $0.formUnion(batch.entries.map(\.write.sequence)) }
            await responds.wait(for: nil, after: 0)
        }
        let service = ReplayService(cluster.controller, sinks: ["eu": sink])
        let running = Task { try await service.run() }
        try await cluster.append(1...5)
        try await until { received.withLock { !$0.isEmpty } }
        try cluster.restore(copy)
        responds.end()
        try await until { cluster.logged.count("The replay cannot go on") > 0 }
        try await cluster.append(11...20)
        try await until { try await cluster.entries.isEmpty }
        #expect(received.withLock { $0.isSuperset(of: 11...20) })
        running.cancel()
        _ = await running.result
        #expect(try await cluster.end())
    }

    @Test("dead letters, gaps and the records of departed and retried writes move with the positions") func records()
        async throws
    {
        let cluster = try await RollbackCluster()
        let controller = cluster.controller
        try await cluster.append(1...12)
        let queue = try #require(try await controller.statistics().first { $0.region == "eu" }?.queue)
        try await controller.acknowledge("eu", through: 1)
        _ = try await controller.commit(.remove(.move, [2], of: "eu", queue: queue))
        _ = try await controller.commit(.remove(.park, [3, 5, 6, 10], of: "eu", queue: queue))
        _ = try await controller.commit(.remove(.drop, [8], of: "eu", queue: queue))
        try await controller.dropDeadLetters("eu", .positions([6]))
        // Writes 3 and 10 have the same key, so the retried one is older than that dead letter, despite its position.
        try await controller.retryDeadLetters("eu", .positions([3]), force: true)
        func records() async throws -> [String] {
            let (entries, letters) = (try await cluster.entries, try await controller.deadLetters(for: "eu"))
            let offset = entries[0].position - 4
            #expect(try await controller.replacedDeadLetters("eu") == [5 + offset])
            let stored = try await controller.replica.stateMachine.store.read { (view) throws(HoldfastError) in
                guard let row = try view.regionRow("eu") else { throw .unknownRegion("eu") }
                var lines = view.retainedChanges().removals.map { "\($0.intent.positions.upperBound &- offset)" }
                for position in [1, 2, 3, 5, 6, 8] as [UInt64] {
                    lines.append("\(try view.fate(at: position + offset, of: "eu", row).fate)")
                }
                return lines
            }
            return stored
                + (entries + letters.map(\.entry)).map { "\($0.position &- offset) \($0.write) \($0.enqueuedAt)" }
        }
        let before = try await records()
        #expect(try await controller.undecidedDeadLetters("eu").isEmpty)
        try cluster.restore(try cluster.copy(try cluster.backUp()))
        #expect(try await records() == before)
        // The region may have received a newer write that the backup lacks.
        #expect(try await controller.undecidedDeadLetters("eu").count == 1)
        #expect(try await controller.drain("eu").entries.map(\.write.sequence) == [4, 7, 9, 11, 12, 3])
        #expect(try await cluster.end())
    }

    @Test("the epoch does not go back unnoticed", arguments: [true, false]) func epoch(isGiven: Bool) async throws {
        let cluster = try await RollbackCluster()
        let controller = cluster.controller
        let backup = try cluster.backUp()
        try await controller.demoteAndPromote("us", to: "eu")
        try cluster.restore(try cluster.copy(backup, epochSeen: isGiven ? 2 : 1))
        #expect(cluster.logged.count("The rollback has taken the epoch back") == (isGiven ? 0 : 2))
        // This is the repair that the message advises.
        if !isGiven { try cluster.restore(try cluster.copy(try cluster.backUp(), epochSeen: 3)) }
        #expect(try await controller.machine().epoch == (isGiven ? 3 : 4))
        #expect(try await controller.statistics().allSatisfy(\.needsResync))
        try await controller.clearResync("eu")
        #expect(try await controller.machine().actingPrimary == "eu")
        #expect(try await cluster.end())
    }

    @Test("a backup starts a new cluster on any log, and no identity is used twice") func newCluster() async throws {
        let first = try await RollbackCluster()
        try await first.controller.append(key: "k", value: "first", to: "eu")
        let backup = try first.backUp()
        // Sequence numbers follow the clocks, which can be wrong, so each history needs an origin of its own.
        var origins: Set<RegionID> = []
        for value in ["second", "third"] {
            let cluster = try await RollbackCluster(from: try first.copy(backup))
            try await cluster.controller.append(key: "k", value: value, to: "eu")
            #expect(try await cluster.entries.map(\.write.valueText) == ["first", value])
            origins.formUnion(try await cluster.entries.map(\.write.origin))
            #expect(try await cluster.end())
        }
        #expect(origins.count == 3)
        #expect(try await first.end())
    }

    @Test("a member that has missed the rollback installs a snapshot from just after it") func missed() async throws {
        let cluster = try await RollbackCluster()
        let backup = try cluster.backUp()
        try await cluster.append(1...5)
        try cluster.betweenEntries {
            try cluster.plugs[0].restore(from: try cluster.copy(backup))
            try cluster.plugs[1].restore(from: try cluster.backUp())
        }
        #expect(try await cluster.entries.isEmpty)
        #expect(try await cluster.end())
    }

    @Test("each member can make the copy itself") func separateCopies() async throws {
        let cluster = try await RollbackCluster()
        try await cluster.append(1...5)
        let backup = try cluster.backUp()
        try cluster.betweenEntries { for plug in cluster.plugs { try plug.restore(from: try cluster.copy(backup)) } }
        #expect(try await cluster.end())
    }

    @Test("a write-ahead log must be reset after a rollback") func writeAheadLog() async throws {
        let cluster = try await RollbackCluster()
        _ = try await cluster.controller.commit(.wal(.start(nonce: 1)))
        try cluster.restore(try cluster.copy(try cluster.backUp()))
        let wal = try await cluster.controller.target.read { (view) throws(HoldfastError) in try view.wal() }
        #expect(wal?.isStale == true)
        #expect(try await cluster.end())
    }

    @Test("a refused copy leaves no file") func refused() async throws {
        let cluster = try await RollbackCluster()
        let backup = try cluster.backUp()
        var bytes = try Data(contentsOf: URL(fileURLWithPath: backup))
        bytes[bytes.count / 2] ^= 1
        try bytes.write(to: URL(fileURLWithPath: backup))
        let names = try FileSystem.names(in: cluster.directory.path).sorted()
        let damaged = #expect(throws: HoldfastError.self) { try cluster.copy(backup) }
        #expect(damaged?.code == .damaged)
        let existing = #expect(throws: HoldfastError.self) {
            try RaftPlug.copyForRollback(backup, to: backup, epochSeen: 1)
        }
        #expect(existing?.code == .alreadyExists)
        #expect(try FileSystem.names(in: cluster.directory.path).sorted() == names)
        #expect(try await cluster.end())
    }
}
