import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Rewriting a replica's store", .throttled) struct RewriteTests {
    /// Makes a replica that has applied many kinds of commands, closes it, and returns its directory and its digest.
    private static func make(_ directory: TemporaryDirectory) async throws -> (path: String, digest: String) {
        let path = directory.appending("replica")
        let replicas = try await Replicas(MemoryLog(cluster: [9]), count: 1)
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        for sequence in 1...60 as ClosedRange<UInt64> {
            try await controller.append([Replicas.write(sequence, 300)], to: ["eu", "ap"])
            // A sync after only a few writes leaves small blocks for the compaction.
            if sequence.isMultiple(of: 5) { _ = try await controller.replica.stateMachine.sync() }
        }
        try await controller.acknowledge("eu", through: 20)
        try await controller.demoteAndPromote("us")
        try await controller.checkDigest()
        await replicas.stopAll()
        try FileManager.default.copyItem(atPath: replicas.directory.appending("r0"), toPath: path)
        let machine = try await open(path)
        let digest = try await machine.digest().digest
        await machine.close()
        return (path, digest)
    }

    private static func open(_ path: String) async throws -> FailoverStateMachine {
        try await FailoverStateMachine.open(at: path, cluster: [9], options: .small)
    }

    private static func store(_ path: String) throws -> String {
        path + "/" + (try String(contentsOfFile: path + "/CURRENT", encoding: .utf8)).trimmingCharacters(in: .newlines)
    }

    @Test("a replica's store has the same state, index and digest after a compaction in place")
    func compacted() async throws {
        let directory = try TemporaryDirectory()
        let (path, digest) = try await Self.make(directory)
        var merging = Rewriting()
        merging.mergesBlocks = true
        let report = try StoreCompact.inPlace(try Self.store(path), merging)
        #expect(report.blocksAfter < report.blocksBefore)
        let machine = try await Self.open(path)
        let found = try await machine.digest()
        let stored = try await machine.storedDigests()
        await machine.close()
        #expect(found.digest == digest && !stored.isEmpty)
    }

    @Test("a snapshot can be written to another disk, and leaves no other file there") func elsewhere() async throws {
        let (directory, memory) = (try TemporaryDirectory(), "/dev/shm")
        let isMemory = FileManager.default.isWritableFile(atPath: memory)
        let elsewhere = try TemporaryDirectory(in: isMemory ? memory : nil)
        let (path, digest) = try await Self.make(directory)
        let machine = try await Self.open(path)
        let snapshot = elsewhere.appending("snapshot")
        let manifest = try await machine.writeSnapshot(to: snapshot)
        await machine.close()
        #expect(try FileManager.default.contentsOfDirectory(atPath: elsewhere.path) == ["snapshot"])
        let other = try await Self.open(directory.appending("other"))
        #expect(try await other.installSnapshot(from: snapshot, manifest))
        #expect(try await other.digest().digest == digest)
        await other.close()
    }

    @Test("the writes of a slow writer are merged in the store and in a snapshot", arguments: [1, 3, 20])
    func slowWriter(writesPerSync: UInt64) async throws {
        let plugs = try await Plugs(count: 1) { $0.maintenanceMilliseconds = 600_000 }
        for number in 1...100 as ClosedRange<UInt64> {
            try await plugs.append(number...number)
            if number.isMultiple(of: writesPerSync) { try plugs[0].sync() }
        }
        let (live, snapshot) = (plugs[0].replica.stateMachine, plugs.directory.appending("snapshot"))
        let manifest = try await live.writeSnapshot(to: snapshot)
        let other = try await FailoverStateMachine.open(at: plugs.directory.appending("other"), cluster: [7])
        #expect(try await other.installSnapshot(from: snapshot, manifest))
        #expect(try await other.digest().digest == live.digest().digest)
        let queue = try #require(try await other.statistics().first { $0.region == "eu" })
        #expect(queue.entries == 100 && queue.storedBytes < queue.rawBytes / 2)
        let liveBytes = try #require(try await live.statistics().first { $0.region == "eu" }).storedBytes
        // The header of a block alone has over 100 bytes.
        #expect(liveBytes < 40 * queue.entries)
        await other.close()
        await plugs.end()
    }

    @Test(
        "a queue keeps its writes while stored blocks are merged and delivered",
        arguments: 1...8 as ClosedRange<UInt64>
    )
    func storedTail(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let replicas = try await Replicas(MemoryLog(cluster: [9]), count: 1)
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        var head: UInt64 = 1
        for sequence in 1...80 as ClosedRange<UInt64> {
            try await controller.append([Replicas.write(sequence, 100)], to: ["eu"])
            if Bool.random(using: &random) { _ = try await controller.replica.stateMachine.sync() }
            guard sequence < 70, Int.random(in: 0..<12, using: &random) == 0 else { continue }
            head = UInt64.random(in: head...sequence, using: &random) + 1
            try await controller.acknowledge("eu", through: head - 1)
        }
        var batches = controller.batches(for: "eu").makeAsyncIterator()
        #expect(try await batches.next()?.entries.map(\.write) == (head...80).map { Replicas.write($0, 100) })
        await replicas.stopAll()
        let checked = try Tool.run(["check", replicas.directory.appending("r0"), "--level", "deep"])
        #expect(checked.status == 0, "\(checked.output)")
    }

    @Test("the health warns of a limit on bytes although merged blocks take far less") func limit() async throws {
        let plugs = try await Plugs(count: 1) { $0.maintenanceMilliseconds = 600_000 }
        let controller = ReplicatedController(plugs[0])
        try await controller.append((1...100).map { Replicas.write($0, 300) }, to: "eu")
        let queue = try #require(try await controller.statistics().first { $0.region == "eu" })
        #expect(queue.storedBytes < queue.rawBytes / 2)
        try await controller.setLimits(QueueLimits(bytesMax: queue.rawBytes), for: "eu")
        try await controller.setTotalLimits(TotalLimits(bytesMax: 2 * queue.rawBytes))
        let health = await controller.health()
        #expect(health.regions.first { $0.region == "eu" }?.limitUse == 1 && health.totalUse == 0.5)
        await plugs.end()
    }

    @Test("a replica does not take a restored or loaded store for the state of its log", arguments: [false, true])
    func restored(again: Bool) async throws {
        let directory = try TemporaryDirectory()
        let (path, _) = try await Self.make(directory)
        let backup = directory.appending("backup")
        let store = try Self.store(path)
        _ = try StoreBackup.make(of: store, at: backup, time: Timestamp(milliseconds: 1))
        try FileManager.default.removeItem(atPath: store)
        _ = try StoreBackup.restore(backup, to: store, as: .random())
        let error = await #expect(throws: HoldfastError.self) { try await Self.open(path) }
        #expect(error?.code == .needsSnapshot)
        guard again else { return }
        // At the next start the replica begins empty, and keeps the old store beside the new one.
        let machine = try await Self.open(path)
        #expect(machine.applied.index == 0)
        await machine.close()
        #expect(try FileManager.default.contentsOfDirectory(atPath: path).contains { $0.hasPrefix("set-aside-") })
    }

    @Test("a replica's store passes the tool's checks, with and without a deployment") func checked() async throws {
        let directory = try TemporaryDirectory()
        let (path, _) = try await Self.make(directory)
        #expect(try StoreCheck.run(try Self.store(path), level: .deep).findings.filter { $0.severity == .error } == [])
        let empty = try await Self.open(directory.appending("empty"))
        await empty.close()
        let check = try StoreCheck.run(try Self.store(directory.appending("empty")), level: .deep)
        #expect(check.findings.filter { $0.severity == .error } == [])
    }

    @Test("only its log can change a replica's store") func refused() async throws {
        let directory = try TemporaryDirectory()
        let (path, _) = try await Self.make(directory)
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.open(at: try Self.store(path), options: .small)
        }
        #expect(error?.code == .replicatedStore)
        let other = await #expect(throws: HoldfastError.self) {
            try await FailoverStateMachine.open(at: path, cluster: [8], options: .small)
        }
        #expect(other?.code == .logWentBack)
    }
}
