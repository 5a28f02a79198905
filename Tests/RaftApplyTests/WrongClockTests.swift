import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("Replicas with wrong wall clocks", .throttled) struct WrongClockTests {
    private static let day: Int64 = 86_400_000

    private struct FastClock: TimeSource {
        var wallMilliseconds: Int64 { SystemTime().wallMilliseconds + WrongClockTests.day }
        var elapsedMilliseconds: Int64 { SystemTime().elapsedMilliseconds }
        func sleep(milliseconds: Int64) async throws { try await SystemTime().sleep(milliseconds: milliseconds) }
    }

    /// A clock that is a day ahead, and on which ten seconds pass in half a second.
    private struct HurriedClock: TimeSource {
        private let start = SystemTime().elapsedMilliseconds
        private let wallAtStart = FastClock().wallMilliseconds

        var wallMilliseconds: Int64 { wallAtStart + elapsedMilliseconds }
        var elapsedMilliseconds: Int64 { 20 * (SystemTime().elapsedMilliseconds - start) }
        func sleep(milliseconds: Int64) async throws { try await SystemTime().sleep(milliseconds: milliseconds / 20) }
    }

    @Test("the only plug of a cluster makes up its downtime, but not one whose peer is absent", arguments: [1, 2])
    func lonePlug(members: Int) async throws {
        let cluster = try await HostedPlugs(count: members)
        if members > 1 { try await until { FileSystem.exists(cluster.path(0) + "/holdfast-members") } }
        await cluster.end()
        let machine = try await FailoverStateMachine.open(at: cluster.path(0), cluster: [7], options: .small)
        var options = ReplicaOptions(name: "m0")
        (options.proposalMilliseconds, options.logger) = (12_000_000, .silent)
        let clock = HurriedClock()
        let plug = RaftPlug(machine, options: options, time: clock)
        let lastIndex = Lock(plug.durableIndex)
        plug.connect { entry in
            lastIndex.withLock { index in
                index += 1
                plug.apply(entry, at: index)
            }
        }
        func hasJumped() async throws -> Bool {
            try await ReplicatedController(plug).checkDigest()
            return machine.time.milliseconds > clock.wallMilliseconds - Self.day / 2
        }
        // This write precedes the jump, and must not age by it.
        let controller = ReplicatedController(plug)
        try await controller.append(key: "k", value: "v", to: "eu")
        let enqueuedAt = try #require(try await controller.head(of: "eu").first?.enqueuedAt)
        #expect(enqueuedAt.milliseconds > clock.wallMilliseconds - Self.day / 2)
        try await until { try await plug.replica.readMembers().hasListenedForOthers }
        #expect(try await hasJumped() == (members == 1))
        await plug.close()
        withExtendedLifetime(cluster) {}
    }

    @Test("the first write after a start from a backup does not get the time of the backup") func backup() async throws
    {
        let source = try await RollbackCluster()
        let copy = try source.copy(try source.backUp())
        // The backup is a day old for these members, and neither has reported its clock when the append begins.
        let cluster = try await RollbackCluster(from: copy, time: FastClock())
        let before = FastClock().wallMilliseconds
        try await cluster.append(1...1)
        let entry = try #require(try await cluster.entries.first)
        #expect(entry.enqueuedAt.milliseconds > before - Self.day / 2)
        #expect(try await cluster.end())
        #expect(try await source.end())
    }

    /// Two replicas with a deployment, and a third whose clock is a day ahead.
    private func cluster() async throws -> Replicas {
        let replicas = try await Replicas(MemoryLog(), count: 2)
        try await ReplicatedController(replicas.replicas[0]).configure(Replicas.configuration)
        try await until { try await replicas.log.members().count == 2 }
        try await replicas.start("r2", time: FastClock())
        return replicas
    }

    @Test("one fast clock does not move the log's time, and a majority moves it in one step") func time() async throws {
        let replicas = try await cluster()
        let fast = ReplicatedController(replicas.replicas[2])
        for sequence in 1...20 as ClosedRange<UInt64> { try await fast.append([Replicas.write(sequence)], to: "eu") }
        #expect(fast.replica.stateMachine.time.milliseconds <= SystemTime().wallMilliseconds + 1000)

        let later = FastClock().wallMilliseconds
        await replicas.stop("r1")
        let second = try await replicas.start("r1", time: FastClock())
        try await ReplicatedController(second).append([Replicas.write(21)], to: "eu")
        // To a new process, this looks like the first write after all members were down for a day.
        #expect(second.stateMachine.time.milliseconds > later - Self.day / 2)
        await replicas.stopAll()
    }

    @Test("a member's numbers keep rising after its fast clock was corrected") func numbers() async throws {
        let replicas = try await cluster()
        _ = try await ReplicatedController(replicas.replicas[2]).append(new: [.put("k", "1")], to: ["eu"])
        await replicas.stop("r2")
        let corrected = ReplicatedController(try await replicas.start("r2"))
        _ = try await corrected.append(new: [.put("k", "2")], to: ["eu"])
        let sequences = try await corrected.head(of: "eu", entriesMax: 9, .linearizable).map(\.write.identity.sequence)
        #expect(sequences.count == 2 && sequences == sequences.sorted())
        await replicas.stopAll()
    }
}
