import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import TestSupport
import Testing

/// The entries that a region has received from any replica.
private final class Receiver: Sendable {
    private struct Refused: Error {}

    private let state = Lock<(positions: [UInt64], members: Set<String>)>(([], []))
    private let refused: Set<UInt64>

    /// Creates a receiver that never accepts the sequences in `refused`.
    init(refusing refused: Set<UInt64> = []) { self.refused = refused }

    var positions: [UInt64] { state.withLock { $0.positions } }
    var members: Set<String> { state.withLock { $0.members } }
    /// The positions in the order of their first arrival.
    var firsts: [UInt64] {
        var seen: Set<UInt64> = []
        return positions.filter { seen.insert($0).inserted }
    }

    func receive(_ batch: ReplayBatch, from member: String) throws {
        if batch.entries.contains(where: { refused.contains($0.write.sequence) }) { throw Refused() }
        state.withLock { state in
            state.positions += batch.entries.map(\.position)
            state.members.insert(member)
        }
    }
}

@Suite("Replay of the queues of replicas", .timeout(minutes: 10), .throttled) struct ReplicatedReplayTests {
    private static let settings = ReplaySettings(
        batchEntriesMax: 16,
        backoffBaseMilliseconds: 1,
        backoffMaxMilliseconds: 2,
        attemptsMax: 2,
        exhaustion: .park
    )

    private func replicas(_ receiver: Receiver, seed: UInt64 = 1) async throws -> Replicas {
        try await Replicas(MemoryLog(seed: seed)) { replica in
            let sink: ReplaySink = { batch in try receiver.receive(batch, from: replica.options.name) }
            try await ReplayService(ReplicatedController(replica), sinks: ["eu": sink]).run()
        }
    }

    @Test("the leading member sends the queues in order, and the entries leave the queue of every member")
    func sent() async throws {
        let receiver = Receiver()
        let replicas = try await replicas(receiver)
        let controller = ReplicatedController(replicas.replicas[1])
        try await controller.configure(Replicas.configuration)
        try await controller.append((1...100).map { Replicas.write($0) }, to: "eu")
        try await until { try await controller.statistics().first(where: { $0.region == "eu" })?.entries == 0 }
        #expect(receiver.positions == Array(1...100))
        #expect(receiver.members.count == 1)
        #expect(try await replicas.haveOneState)
        for replica in replicas.replicas {
            let queue = try #require(try await replica.stateMachine.statistics().first { $0.region == "eu" })
            #expect((queue.entries, queue.acknowledged) == (0, 100))
        }
        await replicas.stopAll()
    }

    @Test(
        "when another member leads, the replay continues at the acknowledged position",
        arguments: 1...3 as ClosedRange<UInt64>
    )
    func leaders(seed: UInt64) async throws {
        let receiver = Receiver()
        let replicas = try await replicas(receiver, seed: seed)
        let controller = ReplicatedController(replicas.replicas[2])
        try await controller.configure(Replicas.configuration)
        var next: UInt64 = 1
        for name in ["r0", "r1"] {
            try await controller.append((next..<(next + 50)).map { Replicas.write($0) }, to: "eu")
            next += 50
            try await until { receiver.firsts.count >= Int(next) - 25 }
            await replicas.stop(name)
            try await replicas.start(name)
        }
        try await until { try await controller.statistics().first(where: { $0.region == "eu" })?.entries == 0 }
        #expect(receiver.firsts == Array(1..<next))
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("refused entries become dead letters on every member, and can be retried") func parked() async throws {
        let receiver = Receiver(refusing: [7, 33])
        let replicas = try await replicas(receiver)
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        try await controller.setReplaySettings(Self.settings, for: "eu")
        try await controller.append((1...60).map { Replicas.write($0) }, to: "eu")
        try await until { try await controller.statistics().first(where: { $0.region == "eu" })?.entries == 0 }
        #expect(receiver.firsts == (1...60).filter { $0 != 7 && $0 != 33 })
        for replica in replicas.replicas {
            let letters = try await ReplicatedController(replica).deadLetters(for: "eu")
            #expect(letters.map(\.position) == [7, 33])
            // There is one more attempt if the outcome of parking was not known in time.
            #expect(letters.allSatisfy { $0.attempts >= 2 })
        }
        #expect(try await controller.dropDeadLetters("eu", .positions(Set(1...40_000).subtracting([33]))) == 1)
        // Each step has a command of its own, so none may name all positions.
        #expect(replicas.log.entries.allSatisfy { $0.command.count < 150_000 })
        #expect(try await controller.retryDeadLetters("eu", force: true) == 1)
        // It is refused again, at its new position.
        try await until { try await controller.deadLetters(for: "eu").map(\.position) == [61] }
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }
}
