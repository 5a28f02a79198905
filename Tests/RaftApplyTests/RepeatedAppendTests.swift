import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("Appends that redundant senders repeat", .throttled) struct RepeatedAppendTests {
    @Test(
        "a repetition is a duplicate on every replica, whenever each merges its blocks",
        arguments: Rounds.seeds(2, thorough: 8)
    )
    func duplicates(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let replicas = try await Replicas(MemoryLog(), count: 0)
        // A sync merges the small blocks, and only the test may choose its moment.
        for name in ["r0", "r1"] { try await replicas.start(name) { $0.maintenanceMilliseconds = 3_600_000 } }
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        let writes = (1...120).map { Replicas.write($0) }
        for write in writes {
            for copy in 0..<Int.random(in: 1...4, using: &random) {
                #expect(try await controller.append([write], to: "eu").duplicates.count == min(copy, 1), "seed \(seed)")
                for replica in replicas.replicas where Int.random(in: 0..<25, using: &random) == 0 {
                    try await replica.wait(for: .linearizable)
                    _ = try await replica.stateMachine.sync()
                }
            }
        }
        #expect(try await replicas.haveOneState, "seed \(seed)")
        #expect(try await controller.drain("eu").entries.map(\.write) == writes, "seed \(seed)")
        await replicas.stopAll()
    }
}
