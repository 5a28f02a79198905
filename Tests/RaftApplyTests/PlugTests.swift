import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import HoldfastTextFormats
import RegionFailover
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

// Exclusive, because one test needs a free thread for an append while another thread writes a snapshot.
@Suite("A controller on an engine with callbacks", .timeout(minutes: 10), .exclusive) struct PlugTests {
    /// The entries of a short log, as an engine hands them over.
    private static func entries() async throws -> [LogEntry] {
        let entries = Lock<[LogEntry]>([])
        let (engine, directory) = (try MemoryEngine(), try TemporaryDirectory())
        let plug = try await Plugs.open(directory.appending("m"))
        let callbacks = MemoryEngine.Callbacks(
            apply: { entry, index in
                entries.withLock { $0.append(LogEntry(index: index, command: entry)) }
                plug.apply(entry, at: index)
            },
            snapshot: { _ in },
            restore: { _ in }
        )
        try engine.start(0, callbacks)
        plug.connect { try await engine.propose($0) }
        try await ReplicatedController(plug).configure(Replicas.configuration)
        for number in 1...20 as ClosedRange<UInt64> {
            try await ReplicatedController(plug).append([Replicas.write(number)], to: "eu")
        }
        await engine.end()
        await plug.close()
        return entries.withLock { $0 }
    }

    @Test("a closed plug refuses every call as closed") func closedCalls() async throws {
        let plugs = try await Plugs(count: 1)
        let controller = ReplicatedController(plugs[0])
        await plugs.end()
        for consistency in [.linearizable, .local, .index(.max)] as [ReadConsistency] {
            let error = await #expect(throws: HoldfastError.self) { try await controller.plan(consistency) }
            #expect(error?.code == .closed, "\(consistency)")
        }
        let error = await #expect(throws: HoldfastError.self) { try await plugs.append(1...1) }
        #expect(error?.code == .closed)
    }

    @Test("configure sets no limits once its epoch has ended") func staleLimits() async throws {
        let plugs = try await Plugs(count: 2)
        let (engine, stateMachine) = (plugs.engine, plugs[0].replica.stateMachine)
        let (controller, other) = (ReplicatedController(plugs[0]), ReplicatedController(plugs[1]))
        // Another member fails over between the new configuration and the next proposal.
        plugs[0].connect { entry in
            if let machine = stateMachine.machine, machine.configuration.historyCapacity == 77, machine.epoch == 1 {
                do throws(HoldfastError) {
                    try await other.demoteAndPromote("us", to: "eu", force: true, ifEpoch: 1)
                } catch {
                    guard error.code == .staleEpoch else { throw error }
                }
            }
            try await engine.propose(entry)
        }
        let change = try DeploymentChange(
            .object([("historyCapacity", .unsigned(77)), ("entriesMax", .unsigned(5))]),
            changing: Replicas.configuration
        )
        let error = await #expect(throws: HoldfastError.self) {
            try await change.perform(on: ReplicatedQueues(controller), ifEpoch: 1)
        }
        #expect(error?.code == .staleEpoch && error?.message.contains("configuration was stored") == true)
        let queues = try await controller.statistics()
        #expect(queues.allSatisfy { $0.limits.entriesMax != 5 })
        await plugs.end()
    }

    @Test("entries are applied before the plug is connected, and again after a restart") func early() async throws {
        let (entries, directory) = (try await Self.entries(), try TemporaryDirectory())
        let last = try #require(entries.last { $0.command.first != 0 })
        for _ in 0..<3 {
            let plug = try await Plugs.open(directory.appending("m"))
            for entry in entries { plug.apply(entry.command, at: entry.index) }
            try plug.sync()
            #expect(plug.replica.stateMachine.applied.index == last.index)
            #expect(try await plug.replica.stateMachine.statistics().map(\.entries) == [0, 20, 0])
            await plug.close()
        }
    }

    @Test("calls wait until the plug is connected") func lateConnection() async throws {
        let (engine, directory) = (try MemoryEngine(), try TemporaryDirectory())
        let plug = try await Plugs.open(directory.appending("m"))
        async let index = ReplicatedController(plug).checkDigest()
        try await engine.start(0, plug)
        #expect(try await index <= engine.lastIndex)
        await engine.end()
        await plug.close()
    }

    @Test("callbacks that block every thread of Swift's tasks hold up no other call") func blocked() async throws {
        let plugs = try await Plugs()
        let (members, directory) = (plugs.members, plugs.directory)
        try await withThrowingTaskGroup(of: Void.self) { group in
            for number in 0..<32 {
                group.addTask { try members[number % 3]?.snapshot(to: directory.appending("snapshot-\(number)")) }
            }
            try await plugs.append(1...20)
            try await group.waitForAll()
        }
        #expect(try await Plugs.count(plugs[2]) == 20)
        await plugs.end()
    }

    @Test("an append through a member that does not lead ends, though nobody proposes anything else")
    func hastened() async throws {
        // Without reports, no later entry tells the member that its own is committed.
        let plugs = try await Plugs { $0.maintenanceMilliseconds = 3_600_000 }
        try await plugs.append(1...20, to: 1)
        #expect(try await Plugs.count(plugs[2]) == 20)
        await plugs.end()
    }

    @Test("entries are applied while a snapshot is written") func concurrent() async throws {
        let plugs = try await Plugs(count: 1)
        let controller = ReplicatedController(plugs[0], compressionLevel: 0)
        var random = SplitMix64(seed: 5)
        for call in 0..<10 as Range<UInt64> {
            let writes = (1...500 as ClosedRange<UInt64>).map { number in
                let value = (0..<1000).map { _ in UInt8.random(in: 0...255, using: &random) }
                return OutstandingWrite(
                    origin: "us",
                    incarnation: 2,
                    sequence: call * 500 + number,
                    key: [1],
                    value: value
                )
            }
            try await controller.append(writes, to: "ap")
        }
        let plug = plugs[0]
        var isConcurrent = false
        // On a busy machine, an append can take longer than a snapshot.
        for round in 1...100 as ClosedRange<UInt64> where !isConcurrent {
            let path = plugs.directory.appending("snapshot-\(round)")
            let snapshot = Task { try await beside { try plug.snapshot(to: path) } }
            try await until {
                let names = try FileManager.default.contentsOfDirectory(atPath: plugs.directory.path)
                return names.contains { $0 == "snapshot-\(round)" || $0.hasPrefix("holdfast-scratch-") }
            }
            try await plugs.append(round...round)
            isConcurrent = !FileManager.default.fileExists(atPath: path)
            try await snapshot.value
        }
        #expect(isConcurrent)
        await plugs.end()
    }

    @Test("the engine's thread waits while too many bytes are ahead, and nothing gets lost") func pressure()
        async throws
    {
        let queue = ApplyQueue()
        let count = 3 * ApplyQueue.bytesMax >> 20
        let isDone = Lock(false)
        Thread.detachNewThread {
            for index in 1...count {
                queue.enqueue(LogEntry(index: UInt64(index), command: [UInt8](repeating: 1, count: 1 << 20)))
            }
            isDone.withLock { $0 = true }
        }
        var seen: [UInt64] = []
        while seen.count < count {
            if seen.isEmpty {
                try await until { queue.bytes >= ApplyQueue.bytesMax }
                for _ in 0..<100 { try await Task.sleep(for: .microseconds(100)) }
                // The next entry waits.
                #expect(queue.lastIndex <= ApplyQueue.bytesMax >> 20 + 1)
            }
            #expect(queue.bytes <= ApplyQueue.bytesMax)
            guard case .apply(let entries)? = await queue.next() else { break }
            seen += entries.map(\.index)
        }
        #expect(seen == (1...UInt64(count)).map { $0 })
        try await until { isDone.withLock { $0 } }
    }

    @Test("a callback that waits for entries which do not fit on the disk is let go") func refusedPause() async throws {
        let queue = ApplyQueue()
        queue.enqueue(LogEntry(index: 1, command: [1]))
        let result = Lock<Bool?>(nil)
        Task {
            let pause = await queue.pause()
            result.withLock { $0 = pause != nil }
        }
        try await until {
            result.withLock { $0 != nil }
        } step: {
            queue.refusePauses()
        }
        #expect(result.withLock { $0 } == false && queue.bytes == 1)
    }

    @Test("a proposal that the engine never answers ends in time") func silent() async throws {
        let directory = try TemporaryDirectory()
        let plug = try await Plugs.open(directory.appending("m"), change: { $0.proposalMilliseconds = 100 })
        let index = Lock<UInt64>(0)
        plug.connect { entry in
            index.withLock { index in
                index += 1
                plug.apply(entry, at: index)
            }
        }
        // An empty member would first wait for a read, and so would not propose the command at all.
        try await until { (try? await ReplicatedController(plug).checkDigest()) != nil }
        let (answers, answer) = AsyncStream<Void>.makeStream()
        plug.connect { _ in
            // In a task of its own, which is not cancelled.
            await Task { for await _ in answers {} }.value
        }
        await #expect { try await ReplicatedController(plug).checkDigest() } throws: { error in
            (error as? HoldfastError)?.code == .outcomeUnknown
        }
        answer.finish()
        await plug.close()
    }

    @Test("with the engine's read index, reads add no entries, and have every acknowledged write") func reads()
        async throws
    {
        let plugs = try await Plugs { $0.maintenanceMilliseconds = 3_600_000 }
        let engine = plugs.engine
        for member in plugs.members.values {
            member.connect(readIndex: { engine.lastIndex }, propose: { try await engine.propose($0) })
        }
        for number in 1...10 as ClosedRange<UInt64> {
            try await plugs.append(number...number, to: 0)
            // The first read of a member can need an entry that makes it learn of the last one.
            for member in 1...2 { #expect(try await Plugs.count(plugs[member]) == number) }
        }
        let before = engine.lastIndex
        for _ in 0..<200 { #expect(try await Plugs.count(plugs[0]) == 10) }
        #expect(engine.lastIndex <= before + 3)
        await plugs.end()
    }

    @Test("every member is known by one report, also after it has lost its disk") func reports() async throws {
        let plugs = try await Plugs()
        func names() async throws -> [String] { try await plugs[0].replica.engine.members().map(\.member) }
        try await until { try await names() == ["m0", "m1", "m2"] }
        try await plugs.stop(2)
        try await plugs.wipe(2)
        try await plugs.start(2)
        try await plugs.append(1...5, to: 2)
        #expect(try await names() == ["m0", "m1", "m2"])
        try await ReplicatedController(plugs[1]).raiseVersion()
        try await plugs.stop(2)
        try await plugs[1].replica.engine.forget(member: "m2")
        try await until { try await names() == ["m0", "m1"] }
        await plugs.end()
    }

    @Test("a closed plug takes no snapshot, so that the engine keeps its entries") func closed() async throws {
        let directory = try TemporaryDirectory()
        let plug = try await Plugs.open(directory.appending("m"))
        await plug.close()
        plug.apply([1], at: 5)
        for call in [plug.snapshot(to:), plug.restore(from:)] {
            #expect { try call(directory.appending("snapshot")) } throws: { ($0 as? HoldfastError)?.code == .closed }
        }
        await #expect { try await ReplicatedController(plug).checkDigest() } throws: { error in
            (error as? HoldfastError)?.code == .closed
        }
    }
}
