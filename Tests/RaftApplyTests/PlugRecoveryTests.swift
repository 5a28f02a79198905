import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RegionFailover
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("A member of an engine with callbacks that has lost something", .timeout(minutes: 10), .throttled)
struct PlugRecoveryTests {
    private static func code(_ body: () async throws -> Void) async -> HoldfastError.Code? {
        do { try await body() } catch { return (error as? HoldfastError)?.code }
        return nil
    }

    @Test("after a snapshot, a crash loses no entry that was handed over before it") func durable() async throws {
        // Without maintenance, nothing else writes the newest entries to the disk.
        let plugs = try await Plugs(count: 1) { $0.maintenanceMilliseconds = 3_600_000 }
        try await plugs.append(1...50)
        let index = plugs[0].replica.stateMachine.applied.index
        try plugs[0].snapshot(to: plugs.directory.appending("snapshot"))
        // The copy has the files that a crash of the process leaves.
        let copy = plugs.directory.appending("copy")
        try FileManager.default.copyItem(atPath: plugs.path(0), toPath: copy)
        let machine = try await FailoverStateMachine.open(at: copy, cluster: [7], options: .small)
        #expect(machine.applied.index >= index)
        await machine.close()
        await plugs.end()
    }

    @Test("a damaged or incomplete snapshot is refused, and nothing changes", arguments: ["store", "trailer", "end"])
    func damaged(place: String) async throws {
        let plugs = try await Plugs(count: 1)
        try await plugs.append(1...5)
        let path = plugs.directory.appending("snapshot")
        try plugs[0].snapshot(to: path)
        var bytes = try Data(contentsOf: URL(fileURLWithPath: path))
        switch place {
        case "store": bytes[bytes.count / 2] ^= 1
        // The closing brace of the JSON, whose other bytes have no fixed order.
        case "trailer": bytes[bytes.count - 9] ^= 1
        default: bytes.removeLast(9)
        }
        try bytes.write(to: URL(fileURLWithPath: path))
        let empty = try await Plugs.open(plugs.directory.appending("empty"))
        #expect(await Self.code { try empty.restore(from: path) } == .damaged)
        #expect(empty.replica.stateMachine.applied.index == 0 && empty.replica.stateMachine.failure == nil)
        await empty.close()
        await plugs.end()
    }

    @Test("a member whose state was wrong does not start from a snapshot of this state") func wrongSnapshot()
        async throws
    {
        let plugs = try await Plugs()
        try await plugs.append(1...5)
        for member in 0..<3 { try await plugs.engine.takeSnapshot(member) }
        plugs[2].replica.stateMachine.stop(HoldfastError(code: .digestMismatch, message: "Most members differ."))
        try await plugs.stop(2)
        #expect(await Self.code { try await plugs.start(2) } == .needsSnapshot)
        try await plugs.stop(2)
        // Without the engine's data, it gets the snapshot of another member.
        try await plugs.engine.wipe(2)
        try await plugs.start(2)
        #expect(try await Plugs.count(plugs[2]) == 5)
        // From then on, its own snapshots are right again.
        try await plugs.engine.takeSnapshot(2)
        try await plugs.stop(2)
        try await plugs.start(2)
        #expect(try await Plugs.count(plugs[2]) == 5)
        await plugs.end()
    }

    @Test("an empty member stops if its engine goes on in the middle of the log") func middle() async throws {
        let plugs = try await Plugs(count: 2)
        // The member notices the missing entries by a command of a session that was opened in one of them.
        let controller = ReplicatedController(plugs[0])
        try await controller.append([Replicas.write(1)], to: "eu")
        let empty = try await Plugs.open(plugs.directory.appending("empty"), "m2")
        let index = plugs.engine.lastIndex
        let callbacks = MemoryEngine.Callbacks(
            apply: { if $1 > index { empty.apply($0, at: $1) } },
            snapshot: { _ in },
            restore: { _ in }
        )
        try plugs.engine.start(2, callbacks)
        try await controller.append([Replicas.write(2)], to: "eu")
        try await until { empty.replica.stateMachine.failure != nil }
        #expect(empty.replica.stateMachine.failure?.code == .needsSnapshot)
        await plugs.end()
        await empty.close()
    }

    @Test("a member that misses entries finds out, and the others go on") func gap() async throws {
        let plugs = try await Plugs(count: 2)
        let third = try await Plugs.open(plugs.path(2), "m2")
        // The engine's thread can lag behind the appends, so the missed entries are selected by their indexes.
        let missed = Lock<Range<UInt64>>(0..<0)
        let callbacks = MemoryEngine.Callbacks(
            apply: { entry, index in if !missed.withLock({ $0.contains(index) }) { third.apply(entry, at: index) } },
            snapshot: { _ in },
            restore: { _ in }
        )
        let engine = plugs.engine
        try engine.start(2, callbacks)
        third.connect { try await engine.propose($0) }
        try await plugs.append(1...5)
        #expect(try await Plugs.count(third) == 5)
        missed.withLock { $0 = engine.lastIndex + 1 ..< .max }
        try await plugs.append(6...9)
        missed.withLock { $0 = $0.lowerBound..<engine.lastIndex + 1 }
        // The other members request digests too, and report only their newest. The third member ignores such a request
        // if it has missed the opening of its session, so repeat our request until its digest is the newest.
        var requested: UInt64?
        try await until {
            third.replica.stateMachine.failure != nil
        } step: {
            guard plugs[0].replica.stateMachine.holder.published.lastDigestIndex != requested else { return }
            requested = try await ReplicatedController(plugs[0]).checkDigest()
        }
        #expect(third.replica.stateMachine.failure?.code == .digestMismatch)
        try await plugs.append(10...12, to: 1)
        #expect(try await Plugs.count(plugs[0]) == 12)
        await plugs.end()
        await third.close()
    }

    @Test("a member stops if the engine's log was created again") func createdAgain() async throws {
        let plugs = try await Plugs(count: 1)
        try await plugs.append(1...50)
        try await plugs.stop(0)
        let (engine, plug) = (try MemoryEngine(), try await Plugs.open(plugs.path(0), "m0"))
        try await engine.start(0, plug)
        #expect(await Self.code { try await ReplicatedController(plug).checkDigest() } == .logWentBack)
        #expect(plug.replica.stateMachine.failure?.code == .logWentBack)
        await engine.end()
        await plug.close()
    }
}
