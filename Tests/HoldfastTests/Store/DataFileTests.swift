import Foundation
import Glibc
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("A data file with two names", .throttled) struct DataFileTests {
    private let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
    private let directory: TemporaryDirectory
    private let (store, other): (String, String)

    init() async throws {
        directory = try TemporaryDirectory()
        (store, other) = (directory.appending("store"), directory.appending("other"))
        let controller = try await RegionFailoverController.create(
            at: store,
            configuration: configuration,
            options: Deployment.options
        )
        try await controller.append([write(1)], to: "eu")
        await controller.close()
        try FileManager.default.createDirectory(atPath: other, withIntermediateDirectories: false)
    }

    private func open(_ path: String) async throws -> RegionFailoverController {
        try await RegionFailoverController.open(at: path, options: Deployment.options)
    }

    private func linkHard() throws {
        try FileManager.default.linkItem(atPath: store + "/data.mdb", toPath: other + "/data.mdb")
    }

    @Test("a data file can be open only once in a process, whatever its path") func sameProcess() async throws {
        try linkHard()
        let controller = try await open(store)
        #expect(await code { try await open(other) } == .alreadyOpen)
        #expect(await code { try StoreCompact.inPlace(other) } == .alreadyOpen)
        try await controller.append([write(2)], to: "eu")
        await controller.close()
        let again = try await open(other)
        #expect(try await again.append([write(2)], to: "eu").accepted == 0)
        await again.close()
    }

    @Test("a data file has one writer: another process is refused, and told why", .needsPython) func otherProcess()
        async throws
    {
        try linkHard()
        let path = other + "/data.mdb"
        // Another process holds the lock until it is killed, like a writer that uses the other name.
        let holder = Tool.process([Tool.python, "-c", Self.lock, path], program: "/usr/bin/env")
        let pipe = Pipe()
        holder.standardOutput = pipe
        try holder.run()
        #expect(try pipe.fileHandleForReading.read(upToCount: 1) == Data("l".utf8))
        let error = await #expect(throws: HoldfastError.self) { try await open(store) }
        #expect(error?.code == .inUse && error?.message.contains("in another directory") == true)
        #expect(await code { try StoreCompact.inPlace(store) } == .inUse)
        // A copy is refused too, because the writer would not notice the reader.
        let copy = directory.appending("copy")
        #expect(await code { try StoreCompact.copy(from: store, to: copy) } == .inUse)
        kill(holder.processIdentifier, SIGKILL)
        holder.waitUntilExit()
        await (try await open(store)).close()
    }

    private static let lock = """
        import fcntl, os, struct, sys, time
        f = os.open(sys.argv[1], os.O_RDWR)
        fcntl.fcntl(f, 37, struct.pack('hhlli4x', fcntl.F_WRLCK, 0, 0, 0, 0))
        os.write(1, b'l'); time.sleep(600)
        """

    @Test("a data file can be read through a symbolic link, but not written") func symbolic() async throws {
        try FileManager.default.createSymbolicLink(
            atPath: other + "/data.mdb",
            withDestinationPath: "../store/data.mdb"
        )
        let before = try Data(contentsOf: URL(fileURLWithPath: store + "/data.mdb"))
        let error = await #expect(throws: HoldfastError.self) { try await open(other) }
        #expect(error?.code == .invalidConfiguration && error?.field == "data.mdb")
        #expect(await code { try StoreCompact.inPlace(other) } == .invalidConfiguration)
        let copy = directory.appending("copy")
        #expect(await code { try StoreCompact.copy(from: other, to: copy) } == .invalidConfiguration)
        #expect(try FileManager.default.destinationOfSymbolicLink(atPath: other + "/data.mdb") == "../store/data.mdb")
        #expect(try Data(contentsOf: URL(fileURLWithPath: store + "/data.mdb")) == before)
        #expect(
            try StoreReader.open(other).withSnapshot { (view) throws(HoldfastError) in try view.regionRows().count }
                == 2
        )
        await (try await open(store)).close()
    }

    @Test("the data file of a closed store is not locked, even if a copy of its descriptor is open")
    func copied() async throws {
        try linkHard()
        let controller = try await open(store)
        var copies: [CInt] = []
        defer { for copy in copies { Glibc.close(copy) } }
        for descriptor in try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd") {
            let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(descriptor)")
            if target == store + "/data.mdb", let number = CInt(descriptor) { copies.append(dup(number)) }
        }
        #expect(!copies.isEmpty)
        await controller.close()
        await (try await open(other)).close()
    }

    @Test("the file of a receiver's store can also be open only once") func ledger() async throws {
        let receiver = try LedgerStore()
        let ledger = try await receiver.create()
        let names = try FileManager.default.contentsOfDirectory(atPath: receiver.path)
        let data = try #require(names.first { $0.hasSuffix(".mdb") })
        let linked = directory.appending("ledger")
        try FileManager.default.createDirectory(atPath: linked, withIntermediateDirectories: false)
        try FileManager.default.linkItem(atPath: receiver.path + "/" + data, toPath: linked + "/" + data)
        #expect(
            await code { try await AppliedLedger.open(at: linked, mapSizeBytes: LedgerStore.mapSizeBytes) }
                == .alreadyOpen
        )
        await ledger.close()
    }
}
