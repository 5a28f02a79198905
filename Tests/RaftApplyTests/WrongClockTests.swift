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

    /// A clock that is ahead, by default by a day, and on which ten seconds pass in half a second.
    private struct HurriedClock: TimeSource {
        private let start = SystemTime().elapsedMilliseconds
        private let wallAtStart: Int64

        init(ahead: Int64 = WrongClockTests.day) { wallAtStart = SystemTime().wallMilliseconds + ahead }

        var wallMilliseconds: Int64 { wallAtStart + elapsedMilliseconds }
        var elapsedMilliseconds: Int64 { 20 * (SystemTime().elapsedMilliseconds - start) }
        func sleep(milliseconds: Int64) async throws { try await SystemTime().sleep(milliseconds: milliseconds / 20) }
    }

    /// The first member of a stopped cluster, alone and a day later.
    private struct RestartedPlug {
        let plug: RaftPlug
        var controller: ReplicatedController { ReplicatedController(plug) }

        /// The engine commits an entry once `mayCommit` returns true for it.
        init(
            _ cluster: HostedPlugs,
            time: any TimeSource,
            mayCommit: @escaping @Sendable ([UInt8]) -> Bool = { _ in true }
        ) async throws {
            let machine = try await FailoverStateMachine.open(at: cluster.path(0), cluster: [7], options: .small)
            var options = ReplicaOptions(name: "m0")
            (options.proposalMilliseconds, options.logger) = (12_000_000, .silent)
            let plug = RaftPlug(machine, options: options, time: time)
            let lastIndex = Lock(plug.durableIndex)
            plug.connect { entry in
                try await until { mayCommit(entry) }
                lastIndex.withLock { index in
                    index += 1
                    plug.apply(entry, at: index)
                }
            }
            self.plug = plug
        }

        /// Whether the log's time has made up the day.
        var hasJumped: Bool {
            get async throws {
                try await controller.checkDigest()
                return WrongClockTests.isTomorrow(plug.replica.stateMachine.time)
            }
        }

        /// Waits until the plug has listened for other members, and then for as long again.
        func listen() async throws {
            try await until { try await plug.replica.readMembers().hasListenedForOthers }
            try await plug.replica.clock.source.sleep(milliseconds: 10_000)
        }
    }

    private static func isTomorrow(_ time: Timestamp) -> Bool {
        time.milliseconds > SystemTime().wallMilliseconds + day / 2
    }

    @Test("the only plug of a cluster makes up its downtime, but not one whose peer is absent", arguments: [1, 2])
    func lonePlug(members: Int) async throws {
        let cluster = try await HostedPlugs(count: members)
        if members > 1 { try await until { FileSystem.exists(cluster.path(0) + "/holdfast-members") } }
        await cluster.end()
        let member = try await RestartedPlug(cluster, time: HurriedClock())
        try await member.listen()
        if members == 1 { try await until { try await member.hasJumped } }
        #expect(try await member.hasJumped == (members == 1))
        // One clock must not date a write, because that time orders it against the writes of other queues.
        try await member.controller.append(key: "k", value: "v", to: "eu")
        let entry = try #require(try await member.controller.head(of: "eu").first)
        #expect(Self.isTomorrow(entry.enqueuedAt) == (members == 1))
        await member.plug.close()
        withExtendedLifetime(cluster) {}
    }

    @Test("a plug that has been alone makes up its downtime before its first command") func knownAlone() async throws {
        let cluster = try await HostedPlugs(count: 0)
        let first = try await RestartedPlug(cluster, time: HurriedClock(ahead: 0))
        try await first.controller.configure(Replicas.configuration)
        try await until { FileSystem.exists(cluster.path(0) + "/holdfast-members") }
        await first.plug.close()
        let member = try await RestartedPlug(cluster, time: FastClock())
        try await member.controller.append(key: "k", value: "v", to: "eu")
        let entry = try #require(try await member.controller.head(of: "eu").first)
        #expect(Self.isTomorrow(entry.enqueuedAt) && Self.isTomorrow(member.plug.replica.stateMachine.time))
        await member.plug.close()
        withExtendedLifetime(cluster) {}
    }

    @Test("the first jump of a lone plug waits until it can expire no write") func firstJump() async throws {
        let cluster = try await HostedPlugs(count: 1)
        let limits = QueueLimits(ageMaxMilliseconds: UInt64(Self.day / 2), overflow: .dropOldest)
        try await ReplicatedController(cluster[0]).setLimits(limits, for: "eu")
        await cluster.end()
        // The file is missing after an upgrade from 1.4.0, whose lone plugs date writes by a time that is behind.
        try? FileSystem.remove(cluster.path(0) + "/holdfast-members")
        let (isProposed, isReleased) = (Lock(false), Lock(false))
        let member = try await RestartedPlug(cluster, time: HurriedClock()) { entry in
            // The plug begins to listen for other members with its first report, which must follow the append.
            if case .report = try? Note.decode(entry) { return isProposed.withLock { $0 } }
            guard entry.contains(Array("in flight".utf8)) else { return true }
            isProposed.withLock { $0 = true }
            return isReleased.withLock { $0 }
        }
        let append = Task { try await member.controller.append(key: "k", value: "in flight", to: "eu") }
        try await member.listen()
        #expect(member.plug.replica.clock.isBehindWallClock)
        isReleased.withLock { $0 = true }
        _ = try await append.value
        try await member.listen()
        #expect(try await !member.hasJumped)
        let entry = try #require(try await member.controller.head(of: "eu").first)
        // A large append has its time long before it is proposed, because it is compressed in between.
        try await member.plug.replica.withEnqueueTime { _ in
            try await member.controller.acknowledge("eu", through: entry.position)
            try await member.listen()
            #expect(member.plug.replica.clock.isBehindWallClock)
        }
        try await until { try await member.hasJumped }
        await member.plug.close()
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
