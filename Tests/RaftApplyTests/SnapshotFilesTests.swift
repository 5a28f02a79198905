import Foundation
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("The files of snapshots", .throttled) struct SnapshotFilesTests {
    private static func open(_ path: String) async throws -> FailoverStateMachine {
        try await FailoverStateMachine.open(at: path, cluster: [9], options: .small)
    }

    /// Writes the snapshot of a replica that has applied some commands.
    private static func writeSnapshot(to path: String) async throws -> SnapshotManifest {
        let commands = FailoverConformanceCommands()
        var (log, random) = (ConformanceLog(commands), SplitMix64(seed: 7))
        log.addRandom(commands, 20, &random)
        let source = try await open(path + "-source")
        _ = try await source.apply(log.takeNewEntries())
        let manifest = try await source.writeSnapshot(to: path)
        await source.close()
        return manifest
    }

    @Test("each member keeps its two newest snapshots, even if its name is the start of another member's name")
    func similarNames() async throws {
        let directory = try TemporaryDirectory()
        let (file, transport) = (directory.appending("snapshot"), DirectoryTransport(path: directory.appending("all")))
        var manifest = try await Self.writeSnapshot(to: file)
        var newest: [String] = []
        for member in ["eu-west", "eu", "eu-1"] {
            for index in 1...3 as ClosedRange<UInt64> {
                (manifest.member, manifest.index) = (member, index)
                let location = try await transport.offer(file, manifest).location
                if index > 1 { newest.append(location) }
            }
        }
        #expect(try FileManager.default.contentsOfDirectory(atPath: transport.path).sorted() == newest.sorted())
    }

    @Test("a replica that is stopped while it takes a snapshot stays stopped, and opens again")
    func stopped() async throws {
        let directory = try TemporaryDirectory()
        let file = directory.appending("snapshot")
        let manifest = try await Self.writeSnapshot(to: file)
        let replica = try await Self.open(directory.appending("replica"))
        await #expect(throws: HoldfastError.self) {
            try await replica.install(manifest) { (copy) throws(HoldfastError) in
                replica.stop(HoldfastError(code: .logWentBack, message: "The log is another one."))
                try StoreSnapshot.copy(file, to: copy)
            }
        }
        #expect(replica.failure?.code == .logWentBack)
        await replica.close()
        let again = try await Self.open(directory.appending("replica"))
        #expect(try await again.digest().digest == manifest.digest)
        await again.close()
    }
}
