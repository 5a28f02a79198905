import Foundation
import Glibc
import Holdfast
import HoldfastPages
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("The compaction of an open store", .throttled) struct CompactionTests {
    private static let region: RegionID = "eu-west-1"

    /// A store that has delivered a backlog of 8 MB, and has the positions 81 to 83 queued.
    private func drained(options: StoreOptions = Deployment.options) async throws -> Deployment {
        let deployment = try await Deployment(options: options)
        try await deployment.controller.append((1...80).map { Noise.write($0, 100_000) }, to: Self.region)
        try await deployment.controller.append((81...83).map { Noise.write($0, 100) }, to: Self.region)
        try await deployment.controller.acknowledge(Self.region, through: 80)
        return deployment
    }

    /// Compacts the store; a slow read of a busy machine can postpone an attempt.
    private func compact(_ deployment: Deployment, waitsForReaders: Bool = true) async throws {
        try await poll { try await deployment.controller.store.compact(waitsForReaders: waitsForReaders) }
    }

    @Test("an idle store returns the space of a backlog whose acknowledgement is only in the journal")
    func idle() async throws {
        var options = Deployment.options
        options.compaction.checkMilliseconds = 5
        let deployment = try await drained(options: options)
        // Otherwise 8 MB would not be worth a compaction on a large disk.
        deployment.controller.store.groupCommit.hasRunOutOfSpace.withLock { $0 = true }
        try await poll { try FileSystem.size(of: deployment.path + "/data.mdb") < 5 << 20 }
        #expect(try await deployment.reopened().pendingCount(for: Self.region) == 3)
    }

    @Test("open batches, known identities, the file's permissions and its lock survive") func state() async throws {
        let deployment = try await drained()
        let (controller, data) = (deployment.controller, deployment.path + "/data.mdb")
        try FileManager.default.setAttributes([.posixPermissions: 0o660], ofItemAtPath: data)
        var batches = controller.batches(for: Self.region).makeAsyncIterator()
        let batch = try #require(try await batches.next())
        let (file, commit) = (try FileSystem.identity(of: data), try DataFile.inspect(data).newestMeta().transaction)
        try await compact(deployment)
        #expect(try FileSystem.identity(of: data) != file && controller.store.files.missingFileError == nil)
        #expect(try DataFile.inspect(data).newestMeta().transaction > commit)
        #expect(try FileLock.isHeld(data))
        #expect(try File.openAnnounced(data).permissions() == 0o660)
        #expect(try await controller.append([Noise.write(83, 100)], to: Self.region).duplicates == [0])
        try await batch.acknowledge()
        #expect(try await controller.append([Noise.write(84, 100)], to: Self.region).first == 84)
        await controller.close()
        #expect(try StoreReader.open(deployment.path).entries(of: Self.region).map(\.position) == [84])
        #expect(try StoreCheck.run(deployment.path, level: .deep).findings.isEmpty)
    }

    @Test("the old file is closed even if a reference to it remains", arguments: [false, true])
    func oldFile(isDiskFull: Bool) async throws {
        let deployment = try await drained()
        let store = deployment.controller.store
        let old = try await store.transact { $0.core.space.file }
        func linkTarget() -> String? {
            try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(old.descriptor)")
        }
        let path = try #require(linkTarget())
        try #require(path.hasSuffix("/data.mdb"))
        store.groupCommit.hasRunOutOfSpace.withLock { $0 = isDiskFull }
        try await compact(deployment)
        // On a disk with room, the file is closed in the background, and closing the store waits for that.
        if !isDiskFull { await deployment.controller.close() }
        withExtendedLifetime(old) { #expect(linkTarget() != path + " (deleted)") }
    }

    @Test("a copy of the files that were listed after it is complete, despite a write in between")
    func listedFiles() async throws {
        let deployment = try await drained()
        try await compact(deployment)
        let names = try FileSystem.names(in: deployment.path)
        for sequence: UInt64 in 84...85 {
            try await deployment.controller.append([Noise.write(sequence, 9)], to: Self.region)
        }
        let copy = deployment.directory.appending("copy")
        try copyCrashed(deployment.path, to: copy)
        for name in try FileSystem.names(in: copy) where !names.contains(name) {
            try FileSystem.remove("\(copy)/\(name)")
        }
        #expect(try StoreReader.open(copy).entries(of: Self.region).map(\.position) == Array(81...85))
    }

    @Test("the reserve of a large file is replaced, because truncating it could make calls wait") func reserve()
        async throws
    {
        var options = Deployment.options
        options.acknowledgeReserveBytes = 64 << 10
        let deployment = try await Deployment(options: options)
        let path = deployment.path + "/" + DataFile.reserveName
        for sequence: UInt64 in 1...20 {
            try await deployment.controller.append([Noise.write(sequence, Noise.countMax)], to: Self.region)
        }
        try await deployment.controller.acknowledge(Self.region, through: 20)
        let old = try File(path, O_RDONLY)
        let size = try old.size()
        try #require(size > 64 << 10)
        try await compact(deployment)
        #expect(try old.size() == size && FileSystem.size(of: path) == 64 << 10)
    }

    @Test("a user whom an ACL lets read the data file can read the new one", .integration(needs: "setfacl"))
    func accessControlList() async throws {
        let deployment = try await drained()
        let data = deployment.path + "/data.mdb"
        let entry = "user:\(geteuid()):r--"
        try #require(try Tool.run(["--modify", entry, data], program: "/usr/bin/setfacl").status == 0)
        try await compact(deployment)
        let list = try Tool.run(["--numeric", data], program: "/usr/bin/getfacl").output
        #expect(list.contains(entry) && list.contains("group::---"))
    }

    @Test("concurrent appends and deliveries neither fail nor lose a write") func traffic() async throws {
        let deployment = try await Deployment()
        let (controller, isDone) = (deployment.controller, Lock(false))
        try await withThrowingTaskGroup(of: Void.self) { group in
            for region in Deployment.regions {
                group.addTask {
                    var sequence: UInt64 = 0
                    while !isDone.withLock({ $0 }) {
                        sequence += 1
                        let write = Noise.write(sequence, 5000)
                        try await controller.append([write], to: region)
                        var received: [OutstandingWrite] = []
                        for try await batch in controller.batches(for: region) {
                            received += batch.entries.map(\.write)
                            try await batch.acknowledge()
                        }
                        try #require(received == [write])
                    }
                }
            }
            do {
                defer { isDone.withLock { $0 = true } }
                for _ in 0..<10 { try await compact(deployment) }
            }
            try await group.waitForAll()
        }
    }

    @Test("a reader of pages postpones it for a while, and then follows the new file") func pageReader() async throws {
        let deployment = try await drained()
        let reader = try StoreReader.open(deployment.path)
        #expect(try await !deployment.controller.store.compact())
        try await compact(deployment, waitsForReaders: false)
        try await deployment.controller.append([Noise.write(84, 100)], to: Self.region)
        #expect(try reader.entries(of: Self.region).map(\.position) == [81, 82, 83, 84])
    }

    @Test("a program that has the store open through LMDB postpones it") func lmdbReader() async throws {
        // A store with so few commits does not watch its directory yet, so only the lock file shows the reader.
        let deployment = try await Deployment(options: Deployment.optionsWithoutJournal)
        let (process, output) = (Tool.process(["hold", deployment.path, "1"], program: Tool.worker), Pipe())
        process.standardInput = Pipe()
        process.standardOutput = output
        try process.run()
        #expect(!output.fileHandleForReading.availableData.isEmpty)
        #expect(try await !deployment.controller.store.compact(waitsForReaders: false))
        kill(process.processIdentifier, SIGKILL)
        try await compact(deployment)
    }

    @Test("a long read in this process postpones it, and no copy is left behind") func longRead() async throws {
        let deployment = try await drained()
        let (store, gate) = (deployment.controller.store, DispatchSemaphore(value: 0))
        let hasBegun = Lock(false)
        async let rows = store.read { (view) throws(HoldfastError) in
            hasBegun.withLock { $0 = true }
            gate.wait()
            return try view.regionRows().count
        }
        try await poll { hasBegun.withLock { $0 } }
        let isCompacted = try? await store.compact()
        gate.signal()
        #expect(try await rows == 3 && isCompacted == false)
        #expect(!FileSystem.exists(deployment.path + "/" + DataFile.compactName))
    }

    @Test("a file with a damaged page is kept, so that it can still be recovered") func damaged() async throws {
        let deployment = try await Deployment(options: Deployment.optionsWithoutJournal)
        let data = deployment.path + "/data.mdb"
        try await deployment.controller.append([Noise.write(1, 100)], to: Self.region)
        let file = try PageFile(File(data, O_RDWR))
        let leaf = try #require(
            try PageWalk(file, file.newestMeta(), .trees).leaves.first { $0.table.hasPrefix("queue") }
        )
        // This value of `mp_lower` hides the leaf's rows, and LMDB would copy the page without an error.
        let lower: [UInt8] = [16, 0]
        try file.file.write(lower.span, at: Int64(leaf.page) * Int64(file.pageSize) + 12)
        #expect(await code { try await deployment.controller.store.compact() } == .damaged)
        #expect(try FileSystem.identity(of: data) == file.file.identity())
    }

    @Test("only a small store that has been sparse for ten checks is compacted") func trigger() {
        var trigger = CompactionTrigger()
        func isSparse(live: UInt64, free: UInt64, disk: UInt64 = 100_000) -> Bool {
            trigger.isSparse(liveBytes: live << 20, freeBytes: free << 20, diskFreeBytes: disk << 20)
        }
        #expect(isSparse(live: 1, free: 32) && isSparse(live: 64, free: 192) && isSparse(live: 0, free: 2, disk: 0))
        #expect(!isSparse(live: 1, free: 31) && !isSparse(live: 64, free: 191) && !isSparse(live: 65, free: 9999))
        #expect((1...30).filter { trigger.isDue(isSparse: $0 != 9) } == [19, 29])
    }
}
