import Holdfast
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("Removing entries from the queues of replicas", .throttled) struct ReplicaRemovalTests {
    @discardableResult
    private func perform(_ controller: ReplicatedController, _ command: (UInt32) -> FailoverCommand) async throws
        -> UInt64
    {
        let queue = try #require(try await controller.statistics().first { $0.region == "eu" }?.queue)
        return try await ReplicatedQueues(controller).perform(command(queue), adding: []).processed.count
    }

    @Test("replicas stay identical, also one that restarts, and pass the gaps") func identical() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        try await controller.append((1...600).map { Replicas.write($0) }, to: "eu")
        #expect(try await perform(controller) { .remove(.drop, [2, 256, 257, 600], of: "eu", queue: $0) } == 4)
        #expect(try await perform(controller) { .remove(.park, [2, 400], of: "eu", queue: $0) } == 1)
        // Comparing a repeated write builds indexes in memory, which the restarted replica builds later.
        #expect(
            try await controller.append([Replicas.write(256), Replicas.write(400)], to: "eu").duplicates == [0, 1]
        )
        try await perform(controller) {
            .park("eu", ParkedEntries(queue: $0, positions: 1...1, cause: .attempts, attempts: 1, reason: ""))
        }
        await replicas.stop("r2")
        try await replicas.start("r2")
        let conflict = await #expect(throws: HoldfastError.self) {
            try await controller.append([Replicas.write(1, 5)], to: "eu")
        }
        #expect(conflict?.code == .identityConflict)
        #expect(try await controller.acknowledge("eu", through: 300).acknowledged == 296)
        #expect(try await controller.drain("eu", max: 1000).entries.map(\.position) == (301...599).filter { $0 != 400 })
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }
}
