import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("A process that changes its working directory", .throttled) struct WorkingDirectoryTests {
    @Test("a store and a replica that were opened by relative paths keep using their own directories")
    func relativePaths() async throws {
        let directory = try TemporaryDirectory()
        await #expect(processExitsWith: .success) { [root = directory.path as String] in
            for name in ["store", "replica"] { try FileSystem.makeDirectories("\(root)/elsewhere/\(name)") }
            try #require(FileManager.default.changeCurrentDirectoryPath(root))
            let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
            let controller = try await RegionFailoverController.create(at: "store", configuration: configuration)
            let machine = try await FailoverStateMachine.open(at: "replica", cluster: [1])
            try #require(FileManager.default.changeCurrentDirectoryPath("elsewhere"))

            for sequence in 1...20 as ClosedRange<UInt64> { try await controller.append([write(sequence)], to: "eu") }
            try #require(FileSystem.exists(root + "/store/journal.0"))
            _ = try machine.makeScratchDirectory()
            for store in [LocalQueues(controller).store, machine.store] { try await poll { try await store.compact() } }
            for name in ["store", "replica"] { try #require(try FileSystem.names(in: name).isEmpty) }
        }
        #expect(try StoreReader.open(directory.appending("store")).entries(of: "eu").count == 20)
    }
}
