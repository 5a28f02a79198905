import Foundation
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("The end of holdfast replay and of its commands", .timeout(minutes: 5), .throttled) struct ReplayEndTests {
    @Test("after a signal, a send that hangs gets five more seconds, and its entries stay queued") func hanging() throws
    {
        let receiver = try CommandReceiver(1...100)
        let errorOutput = Pipe()
        let process = try receiver.start(
            "sleep 1000 & echo $! > child; touch begun; wait",
            [],
            errorOutput: errorOutput
        )
        kill(process.processIdentifier, SIGTERM)
        process.waitUntilExit()
        // Docker kills a container ten seconds after the signal, and the replay needs a moment to end.
        #expect(ReplayRun.graceMilliseconds <= 8000)
        #expect((process.terminationReason, process.terminationStatus) == (.exit, 0))
        let child = try #require(Int32(try receiver.text("child").dropLast()))
        #expect(!CommandReceiver.isAlive(child))
        #expect(try receiver.store.statistics("eu")["entries"] as? Int == 100)
        let text = String(decoding: errorOutput.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
        #expect(text.contains("100 entries are left") && !text.contains("--timeout"), "\(text)")
    }

    /// The names of a process's children, also of those that have ended and that nobody has asked for.
    private static func children(of parent: Int32) -> [String] {
        let processes = (try? FileManager.default.contentsOfDirectory(atPath: "/proc")) ?? []
        return processes.compactMap { number in
            guard Int32(number) != nil,
                let status = try? String(contentsOfFile: "/proc/\(number)/stat", encoding: .utf8),
                let (from, to) = status.firstIndex(of: "(").flatMap({ from in
                    status.lastIndex(of: ")").map { (from, $0) }
                })
            else { return nil }
            let fields = status[status.index(after: to)...].split(separator: " ")
            return Int32(fields[1]) == parent ? String(status[status.index(after: from)..<to]) : nil
        }
    }

    @Test("as process 1 of a container, replay removes the processes that its commands leave behind", .needsPython)
    func orphans()
        throws
    {
        let receiver = try CommandReceiver(1...3)
        // A process with this attribute becomes the parent of orphans, like process 1.
        let script = """
            import ctypes, os, sys
            assert ctypes.CDLL(None).prctl(36, 1, 0, 0, 0) == 0
            os.execv(sys.argv[1], sys.argv[1:])
            """
        let command = "cat > /dev/null; (sleep 0.5 &)"
        let arguments = ["replay", receiver.store.path, "--region", "eu", "--exec", command]
        let process = Tool.process([Tool.python, "-c", script, Tool.path()] + arguments, program: "/usr/bin/env")
        process.standardError = FileHandle.nullDevice
        process.standardOutput = FileHandle.nullDevice
        try process.run()
        while !Self.children(of: process.processIdentifier).contains("sleep"), process.isRunning { usleep(1000) }
        #expect(process.isRunning)
        let deadline = ContinuousClock.now + .seconds(30)
        while Self.children(of: process.processIdentifier).contains("sleep"), ContinuousClock.now < deadline {
            usleep(10_000)
        }
        #expect(Self.children(of: process.processIdentifier).isEmpty)
        kill(process.processIdentifier, SIGTERM)
        process.waitUntilExit()
        #expect(process.terminationStatus == 0)
    }
}
