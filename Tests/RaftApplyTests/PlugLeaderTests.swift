import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RegionFailover
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("The leader on an engine with callbacks", .timeout(minutes: 10), .throttled) struct PlugLeaderTests {
    /// Whether `body` returns a value.
    private static func succeeds<Value>(_ body: () async throws -> Value?) async -> Bool { (try? await body()) != nil }

    @Test("one member leads, and another one after it has stopped") func leads() async throws {
        let (engine, directory) = (try MemoryEngine(), try TemporaryDirectory())
        let working = Lock<[String]>([])
        var plugs: [RaftPlug] = []
        for member in 0..<3 {
            let plug = try await Plugs.open(directory.appending("m\(member)"), "m\(member)") { replica in
                working.withLock { $0.append(replica.options.name) }
                try await Task.sleep(for: .seconds(3600))
            }
            try await engine.start(member, plug)
            plugs.append(plug)
        }
        try await until { working.withLock { $0.count } == 1 }
        let first = try #require(working.withLock { $0.first })
        let leader = try #require(plugs.firstIndex { $0.replica.options.name == first })
        try await engine.stop(leader)
        await plugs[leader].close()
        try await until { working.withLock { $0.count } > 1 }
        #expect(working.withLock { $0[1] } != first)
        await engine.end()
        for plug in plugs { await plug.close() }
    }

    @Test("a member's claim follows the snapshot that it has installed") func afterSnapshot() async throws {
        let plugs = try await Plugs(count: 1)
        let file = plugs.directory.appending("snapshot")
        try plugs[0].snapshot(to: file)
        await plugs.end()
        let plug = try await Plugs.open(plugs.path(1), "m1")
        try plug.restore(from: file)
        let (index, log) = (plug.replica.stateMachine.applied.index, Lock<[String]>([]))
        plug.connect { entry in
            log.withLock { log in
                log.append(String(decoding: entry, as: UTF8.self))
                plug.apply(entry, at: index + UInt64(log.count))
            }
        }
        try await until { plug.replica.isLeading }
        let followed = log.withLock { $0 }.compactMap { $0.firstMatch(of: #/"after":(\d+)/#)?.1 }
        #expect(index > 0 && followed.contains("\(index)"))
        await plug.close()
    }

    @Test("a command of a replaced leader changes nothing, even if that has not noticed") func replaced() async throws {
        let plugs = try await Plugs()
        let engine = plugs.engine
        let leading = Lock<Set<Int>>([0])
        for (member, plug) in plugs.members {
            plug.connect(
                isLeading: { leading.withLock { $0.contains(member) } },
                propose: { try await engine.propose($0) }
            )
        }
        // Another member may have led before, and may still end this one's first session.
        var session: ReplicaSession?
        try await until {
            session = plugs[0].replica.leaderSession
            return await Self.succeeds { try await session?.checkDigest() }
        }
        let old = try #require(session)
        leading.withLock { $0 = [0, 1] }
        try await until { plugs[1].replica.isLeading }
        await #expect { try await old.execute(.demoteAndPromote("us", ifEpoch: nil)) } throws: { error in
            (error as? HoldfastError)?.code == .sessionExpired
        }
        let controller = ReplicatedController(plugs[2])
        #expect(try await controller.machine().epoch == 1)
        // The earlier leader campaigns again, and may end the other's session before this command.
        try await until {
            _ = try? await plugs[1].replica.leaderSession?.execute(.demoteAndPromote("us", ifEpoch: 1))
            return try await controller.machine().epoch == 2
        }
        await plugs.end()
    }
}
