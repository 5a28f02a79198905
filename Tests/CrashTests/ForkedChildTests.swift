import Foundation
import Glibc
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("A child of a process that was killed", .throttled) struct ForkedChildTests {
    @Test("a child process does not keep the store's lock after its parent was killed") func lock() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        let process = Tool.process(["fork", path], program: Tool.worker)
        let said = Pipe()
        process.standardOutput = said
        try process.run()
        // Read one line, and not until the end of the pipe: the child has the pipe open too.
        let line = String(decoding: said.fileHandleForReading.availableData, as: UTF8.self)
        let child = try #require(pid_t(line.trimmingCharacters(in: .newlines)))
        defer { kill(child, SIGKILL) }
        #expect(process.terminationReason == .uncaughtSignal && process.terminationStatus == SIGKILL)
        // The killed process has not unlocked. So the lock would remain if the child had a copy of its descriptor.
        let controller = try await RegionFailoverController.open(at: path, options: .small)
        #expect(try await controller.append([.numbered("us", 1, 2)], to: "eu").accepted == 1)
        await controller.close()
        #expect(kill(child, 0) == 0, "the child did not live to the end")
    }
}
