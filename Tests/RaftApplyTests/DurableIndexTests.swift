import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import RaftApply

@Suite("The durable index of a plug", .throttled) struct DurableIndexTests {
    private let directory: TemporaryDirectory

    init() throws { directory = try TemporaryDirectory() }

    /// Opens a plug, and gives it a command at index 3.
    private func open(_ name: String) async throws -> RaftPlug {
        let plug = try await Plugs.open(directory.appending(name), name)
        try plug.apply(appending: [.put("k", "v")], to: ["eu"], at: 3, time: Timestamp(milliseconds: 1))
        return plug
    }

    private func indexAfterRestart(_ plug: RaftPlug) async throws -> UInt64 {
        await plug.close()
        let restarted = try await Plugs.open(plug.replica.stateMachine.path)
        await restarted.close()
        return restarted.durableIndex
    }

    @Test("a sync or a snapshot covers notes and empty entries, outside the digest", arguments: [false, true])
    func covers(bySnapshot: Bool) async throws {
        let plug = try await open("a")
        try plug.sync()
        let digest = try await plug.replica.stateMachine.digest().digest
        for (index, entry) in [(UInt64(5), []), (8, Note.read(1).encoded())] {
            plug.apply(entry, at: index)
            try bySnapshot ? plug.snapshot(to: directory.appending("snapshot")) : plug.sync()
            #expect(plug.durableIndex == index)
        }
        #expect(try await plug.replica.stateMachine.digest().digest == digest)
        #expect(try await indexAfterRestart(plug) == 8)
    }

    @Test("the commands of an idle cluster wait for the sync after the next change") func idle() async throws {
        let plugs = try await Plugs(count: 1)
        let (plug, controller) = (plugs[0], ReplicatedController(plugs[0]))
        func changeAndAwaitSync(_ number: UInt64) async throws {
            try await plugs.append(number...number)
            let index = plug.replica.stateMachine.applied.index
            try await until { plug.durableIndex >= index }
        }
        func awaitRounds() async throws {
            for _ in 0..<5 {
                let reported = plug.replica.condition.withLock { $0.reportedAt }
                try await until { plug.replica.condition.withLock { $0.reportedAt } != reported }
            }
        }
        try await changeAndAwaitSync(1)
        // Of two attempts, at most one meets the sync of each minute.
        var unsynced = 0
        for _ in 0..<2 {
            try await controller.checkDigest()
            try await awaitRounds()
            if plug.durableIndex < plug.replica.stateMachine.applied.index { unsynced += 1 }
        }
        #expect(unsynced > 0)
        try await changeAndAwaitSync(2)
        await plugs.end()
    }

    @Test("a restore covers the snapshot's entries even if it has no new command, and a rollback covers none")
    func restore() async throws {
        let (snapshot, rollback) = (directory.appending("snapshot"), directory.appending("rollback"))
        let source = try await open("a")
        source.apply(Note.read(1).encoded(), at: 9)
        try source.snapshot(to: snapshot)
        for plug in [try await open("behind"), try await Plugs.open(directory.appending("empty"))] {
            try plug.restore(from: snapshot)
            #expect(plug.durableIndex == 9)
            #expect(try await indexAfterRestart(plug) == 9)
        }
        try RaftPlug.copyForRollback(snapshot, to: rollback, epochSeen: 1)
        try source.restore(from: rollback)
        try source.sync()
        #expect(try await indexAfterRestart(source) == 0)
    }

    @Test(
        "an entry of the application stops the member by name, before that index and with its store intact",
        arguments: [Array("set k v".utf8), Array(repeating: 1, count: 100)]
    )
    func foreignEntry(entry: [UInt8]) async throws {
        let plug = try await open("a")
        plug.apply(entry, at: 4)
        plug.apply([], at: 5)
        let error = #expect(throws: HoldfastError.self) { try plug.sync() }
        #expect(error?.code == .unknownCommand)
        #expect(error?.message.contains("index 4 (\(entry.count) bytes)") == true)
        #expect(throws: HoldfastError.self) { try plug.checkAppend([], to: ["eu"]) }
        #expect(try await indexAfterRestart(plug) == 3)
    }
}
