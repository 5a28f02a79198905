import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import TestSupport
import Testing

@Suite("A replica that is behind", .throttled) struct CatchUpTests {
    @Test("a replica that is far behind takes the newest snapshot, even if the log still has every entry")
    func snapshot() async throws {
        let replicas = try await Replicas(MemoryLog(), count: 2)
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        for sequence in 1...50 as ClosedRange<UInt64> {
            try await controller.append([Replicas.write(sequence)], to: "eu")
        }
        try await replicas.replicas[0].publishSnapshot(through: replicas.transport)
        try await controller.append([Replicas.write(51)], to: "eu")
        let empty = try await replicas.start("r2")
        #expect(try await ReplicatedController(empty).statistics().map(\.entries) == [0, 51, 0])
        #expect(replicas.transport.fetched == 1 && replicas.log.trimmedThrough == 0)
        #expect(try await replicas.haveOneState)
        // A replica that has almost everything continues from the log.
        await replicas.stop("r2")
        try await controller.append([Replicas.write(52)], to: "eu")
        try await replicas.replicas[0].publishSnapshot(through: replicas.transport)
        let back = try await replicas.start("r2")
        #expect(try await ReplicatedController(back).statistics().map(\.entries) == [0, 52, 0])
        #expect(replicas.transport.fetched == 1)
        await replicas.stopAll()
    }

    @Test("a replica reads the log if the newest snapshot cannot be fetched") func gone() async throws {
        let replicas = try await Replicas(MemoryLog(), count: 2)
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        try await controller.append([Replicas.write(1)], to: "eu")
        try await replicas.replicas[0].publishSnapshot(through: replicas.transport)
        try replicas.transport.removeAll()
        let empty = try await replicas.start("r2")
        #expect(try await ReplicatedController(empty).statistics().map(\.entries) == [0, 1, 0])
        await replicas.stopAll()
    }

    @Test("a replica that is behind proposes nothing, because it could not report the outcome")
    func proposes() async throws {
        let replicas = try await Replicas(MemoryLog(), count: 2)
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        try await controller.append([Replicas.write(1)], to: "eu")
        replicas.log.holdsDeliveries = true
        let behind = try await replicas.start("r2") { $0.proposalMilliseconds = 50 }
        try await until { behind.catchingUpTo != nil }
        await #expect {
            try await ReplicatedController(behind).append([Replicas.write(2)], to: "eu")
        } throws: { ($0 as? HoldfastError)?.code == .logUnavailable }
        #expect(!behind.isLeading)
        replicas.log.holdsDeliveries = false
        try await behind.wait(for: .linearizable)
        #expect(behind.catchingUpTo == nil)
        // On a busy machine, the answer can take longer than this replica waits. Such an append can be repeated.
        var isAnswered = false
        while !isAnswered {
            do throws(HoldfastError) {
                try await ReplicatedController(behind).append([Replicas.write(2)], to: "eu")
                isAnswered = true
            } catch {
                guard error.code == .outcomeUnknown else { throw error }
            }
        }
        #expect(try await controller.statistics().map(\.entries) == [0, 2, 0])
        await replicas.stopAll()
    }
}
