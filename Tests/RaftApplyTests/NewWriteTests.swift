import Holdfast
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Writes that a member numbers", .throttled) struct NewWriteTests {
    @Test(
        "each write is queued once and has an identity of its own, also if commands are repeated and members restart",
        arguments: Rounds.seeds(2, thorough: 4)
    )
    func once(seed: UInt64) async throws {
        let replicas = try await Replicas(MemoryLog(seed: seed, faults: .all))
        try await ReplicatedController(replicas.replicas[0]).configure(Replicas.configuration)
        var sent: Set<String> = []
        for round in 0..<3 {
            let targets: [[RegionID]] = [["eu"], ["eu", "ap"], ["ap"]]
            let calls = replicas.replicas.enumerated().flatMap { member, replica in
                (0..<12).map { (ReplicatedController(replica), "\(round) \(member) \($0)", targets[$0 % 3]) }
            }
            try await withThrowingTaskGroup { group in
                for (controller, name, regions) in calls {
                    group.addTask {
                        let receipts = try await controller.append(
                            new: [.put(name, "a"), .put(name, "b")],
                            to: regions
                        )
                        #expect(receipts.map(\.region) == regions && receipts.allSatisfy { $0.accepted == 2 })
                    }
                }
                try await group.waitForAll()
            }
            sent.formUnion(calls.map(\.1))
            await replicas.stop("r\(round)")
            try await replicas.start("r\(round)")
        }
        let controller = ReplicatedController(replicas.replicas[0])
        for (region, share) in [("eu", 2), ("ap", 2)] as [(RegionID, Int)] {
            let writes = try await controller.head(of: region, entriesMax: 1000, .linearizable).map(\.write)
            #expect(writes.count == 2 * sent.count * share / 3, "seed \(seed)")
            #expect(Set(writes.map { $0.keyText + $0.valueText }).count == writes.count, "seed \(seed)")
            var applied = AppliedSet()
            #expect(try applied.insert(writes.map(\.identity)).count == writes.count, "seed \(seed)")
            // Each start of a member begins a range, or two: one for each set of regions.
            #expect(applied.rows.count <= 2 * 6, "seed \(seed): \(applied.rows.count)")
        }
        await replicas.stopAll()
    }
}
