import Foundation
import Glibc
import TestSupport
import Testing

@Suite("The processes that tests start", .timeout(minutes: 1), .throttled) struct ProcessOwnerTests {
    /// Starts a daemon in a new session, and prints its process ID.
    private static let daemon = "setsid -f sh -c 'echo $$; exec tail -f /dev/null > /dev/null' | cat"

    /// A zombie has no executable.
    private func isRunning(_ process: String) -> Bool { FileManager.default.fileExists(atPath: "/proc/\(process)/exe") }

    @Test("an owner kills its processes and their daemons when it ends, but not those of another owner")
    func ending() async throws {
        let (own, other) = (Tool.process(["-f", "/dev/null"], program: "/usr/bin/tail"), try startDaemon())
        var daemon = ""
        try await ProcessOwner().run {
            try own.run()
            daemon = try await beside { try startDaemon() }
            #expect(isRunning(daemon))
        }
        #expect(own.terminationStatus == SIGKILL)
        try await poll { !isRunning(daemon) }
        #expect(isRunning(other))
    }

    private func startDaemon() throws -> String {
        try #require(try Tool.run(["-c", Self.daemon], program: "/bin/sh").lines.first)
    }

    @Test("a timeout stops a test that waits for a hung process, even if the test starts it again")
    func hungProcess() async {
        await #expect(throws: Timeout.Expired.self) {
            try await Timeout.enforce(.milliseconds(100), name: "hungProcess") {
                while true { _ = try Tool.run(["-f", "/dev/null"], program: "/usr/bin/tail") }
            }
        }
    }

    @Test("a timeout cancels a suspended test, and passes on the error of a test that ends in time")
    func suspended() async {
        await #expect(throws: Timeout.Expired.self) {
            try await Timeout.enforce(.zero, name: "suspended") { try await poll { false } }
        }
        await #expect(throws: Unexpected.self) {
            try await Timeout.enforce(.seconds(600), name: "failing") { throw Unexpected("This test fails.") }
        }
    }

    @Test("a supervised run keeps its exit status, but fails if it leaves a process running", .needsPython)
    func survivor() async throws {
        let supervise = Tool.source("Tools/supervise").path
        #expect(try Tool.run(["sh", "-c", "exit 7"], program: supervise).status == 7)
        let outcome = try await Tool.runBeside(["sh", "-c", Self.daemon], program: supervise)
        let daemon = try #require(outcome.lines.first)
        #expect(outcome.status == 1 && outcome.errorOutput.contains("process \(daemon) was left running"))
        #expect(!isRunning(daemon))
    }
}
