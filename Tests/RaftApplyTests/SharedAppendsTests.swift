import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Appends to a replica at the same moment", .throttled) struct SharedAppendsTests {
    /// The writes of one call, and its result.
    private struct Answer: Sendable {
        var writes: [OutstandingWrite]
        var receipts: [AppendReceipt]
    }

    @Test(
        "appends at the same moment share log commands, and each gets the result for its own writes",
        arguments: 1...5 as ClosedRange<UInt64>
    )
    func shared(seed: UInt64) async throws {
        let replicas = try await Replicas(MemoryLog(seed: seed))
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        var random = SplitMix64(seed: seed)
        // Some writes are in several calls, and some are in one call twice.
        let calls = (0..<120).map { _ in
            (0..<Int.random(in: 1...5, using: &random)).map { _ in
                Replicas.write(.random(in: 1...250, using: &random))
            }
        }
        let answers = try await withThrowingTaskGroup(of: Answer.self) { group in
            for writes in calls {
                group.addTask {
                    Answer(writes: writes, receipts: try await controller.append(writes, to: ["eu", "ap"]))
                }
            }
            return try await group.reduce(into: []) { $0.append($1) }
        }
        let queues = [
            "eu": try await controller.head(of: "eu", entriesMax: 1000),
            "ap": try await controller.head(of: "ap", entriesMax: 1000),
        ]
        var accepted = 0
        for answer in answers {
            #expect(answer.receipts.map(\.region) == ["eu", "ap"])
            for receipt in answer.receipts {
                let queued = answer.writes.indices.filter { !receipt.duplicates.contains($0) }.map { answer.writes[$0] }
                let entries = try #require(queues[receipt.region.rawValue])
                #expect(
                    entries.filter { receipt.positions.contains($0.position) }.map(\.write) == queued,
                    "seed \(seed)"
                )
            }
            accepted += answer.receipts[0].accepted
        }
        #expect(accepted == Set(calls.joined().map(\.sequence)).count, "seed \(seed)")
        #expect(replicas.log.entries.count < calls.count, "seed \(seed)")
        await replicas.stopAll()
    }

    @Test("of appends at the same moment, each is refused only for its own writes") func refused() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        try await controller.append([Replicas.write(1)], to: "eu")
        let refused = try await withThrowingTaskGroup(of: UInt64?.self) { group in
            for number in 2...60 as ClosedRange<UInt64> {
                group.addTask {
                    // Every tenth call has another write with the identity of the queued one.
                    let own = [Replicas.write(number), number % 10 == 0 ? Replicas.write(1, 5) : Replicas.write(1)]
                    do {
                        let receipt = try await controller.append(own, to: "eu")
                        #expect(receipt.accepted == 1 && receipt.duplicates == [1])
                        return nil
                    } catch {
                        #expect((error as? HoldfastError)?.code == .identityConflict)
                        #expect((error as? HoldfastError)?.index == 1)
                        return number
                    }
                }
            }
            return try await group.reduce(into: [UInt64]()) { if let number = $1 { $0.append(number) } }
        }
        #expect(refused.sorted() == [10, 20, 30, 40, 50, 60])
        #expect(try await controller.statistics().map(\.entries) == [0, 54, 0])
        await replicas.stopAll()
    }

    @Test("a cancelled append ends at once, and the others continue") func cancelled() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        let calls = (1...40 as ClosedRange<UInt64>).map { number in
            Task { try await controller.append([Replicas.write(number)], to: "eu") }
        }
        for call in calls where call.hashValue % 2 == 0 { call.cancel() }
        var accepted = 0
        for call in calls {
            switch await call.result {
            case .success(let receipt): accepted += receipt.accepted
            case .failure(let error):
                let code = (error as? HoldfastError)?.code
                #expect(call.isCancelled && (code == .cancelled || code == .outcomeUnknown))
            }
        }
        // Cancelled appends can be repeated.
        for number in 1...40 as ClosedRange<UInt64> { try await controller.append([Replicas.write(number)], to: "eu") }
        let entries = try await controller.head(of: "eu")
        #expect(entries.map(\.write.sequence).sorted() == Array(1...40))
        #expect(accepted <= 40)
        await replicas.stopAll()
    }
}
