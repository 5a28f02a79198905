import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The tool as the first process of a container", .throttled) struct FirstProcessTests {
    /// Starts the tool as process 1, and sends it a signal after its first output.
    private func status(of words: [String], endedBy signal: Int32) throws -> Int32 {
        // A parent such as nohup makes its children ignore signals.
        let process = Tool.process(
            ["--pid", "--fork", "--mount-proc", "/usr/bin/env", "--default-signal", Tool.path()] + words,
            program: "/usr/bin/unshare"
        )
        let (input, output) = (Pipe(), Pipe())
        process.standardInput = input
        process.standardOutput = output
        try process.run()
        input.fileHandleForWriting.write(Data(ToolStore.lines(1...1).utf8))
        #expect(!output.fileHandleForReading.availableData.isEmpty)
        let children = "/proc/\(process.processIdentifier)/task/\(process.processIdentifier)/children"
        let child = try #require(Int32(try String(contentsOfFile: children, encoding: .utf8).split(separator: " ")[0]))
        kill(child, signal)
        process.waitUntilExit()
        return process.terminationStatus
    }

    @Test(
        "as process 1 of a container, the tool ends by the usual signals",
        .enabled(if: getuid() == 0, "only root can make a namespace of processes"),
        arguments: [(SIGTERM, 143), (SIGINT, 130), (SIGHUP, 129)] as [(Int32, Int32)]
    )
    func ends(signal: Int32, status: Int32) throws {
        let store = try ToolStore()
        let append = ["append", store.path, "--region", "eu", "--batch", "1", "--print-acks"]
        #expect(try self.status(of: append, endedBy: signal) == status)
        // The acknowledged write is stored.
        #expect(try store.statistics("eu")["entries"] as? Int == 1)
        let watch = ["queues", store.path, "--watch", "--format", "jsonl"]
        #expect(try self.status(of: watch, endedBy: signal) == status)
    }
}
