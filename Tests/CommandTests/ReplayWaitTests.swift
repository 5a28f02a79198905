import Foundation
import TestSupport
import Testing

@Suite("A replay that waits", .throttled) struct ReplayWaitTests {
    /// Appends one write; false if another process keeps the store open for too long.
    private func append(_ sequence: Int, to store: ToolStore) throws -> Bool {
        try store.run("append", "--region", "eu", input: ToolStore.lines(sequence...sequence)).status == 0
    }

    /// Tries to append until the replay has closed the store for a moment; false if the replay ends first.
    private func appendBeside(_ process: Program, _ sequence: Int, to store: ToolStore) throws -> Bool {
        while process.isRunning { if try append(sequence, to: store) { return process.isRunning } }
        return false
    }

    private func end(_ process: Program) {
        kill(process.processIdentifier, SIGTERM)
        process.waitUntilExit()
        #expect(process.terminationStatus == 0)
    }

    @Test(
        "while a region is away or a send hangs, other processes can append, and replay sends all when it is back",
        arguments: Rounds.quarter(["exit 75", "sleep 1000"])
    )
    func away(trouble: String) throws {
        let receiver = try CommandReceiver(1...3)
        try receiver.store.run("region replay", "eu", "--backoff-max", "50ms", "--timeout", "500ms")
        let process = try receiver.start("touch begun; [ -e back ] || \(trouble); cat >> received; touch done")
        for sequence in 4...6 { #expect(try appendBeside(process, sequence, to: receiver.store)) }
        try receiver.make("back")
        process.waitUntilExit()
        #expect(process.terminationStatus == 0)
        #expect(try receiver.sequences() == Array(1...6))
        #expect(try receiver.store.run("check", "--level", "full").status == 0)
    }

    @Test("while replay waits for new writes, other processes can append them, and replay sends them")
    func idle() throws {
        let receiver = try CommandReceiver(1...3)
        let process = receiver.process("cat >> received", [])
        process.standardError = FileHandle.nullDevice
        try process.run()
        for sequence in 4...6 { #expect(try appendBeside(process, sequence, to: receiver.store)) }
        while process.isRunning, try receiver.store.statistics("eu")["entries"] as? Int != 0 { usleep(1000) }
        end(process)
        #expect(try receiver.sequences() == Array(1...6))
    }

    @Test("while replay waits for the end of a pause, another process can end it, and replay continues")
    func paused() throws {
        let receiver = try CommandReceiver(1...3)
        try receiver.store.run("region pause", "eu", "--reason", "repairs")
        let process = receiver.process("cat >> received; touch done", [])
        process.standardError = FileHandle.nullDevice
        try process.run()
        while process.isRunning, try receiver.store.run("region resume", "eu").status != 0 {}
        receiver.wait(for: "done", process)
        end(process)
        #expect(try receiver.sequences() == Array(1...3))
    }

    @Test("a second replay of the same region is refused") func second() throws {
        let receiver = try CommandReceiver(1...3)
        let process = try receiver.start("touch begun; exit 75", [])
        let second = try receiver.run("cat > received", "--once")
        #expect(
            second.status == 75 && second.errorOutput.contains("'eu'")
                && second.errorOutput.contains("'holdfast replay'")
        )
        #expect(!receiver.has("received"))
        end(process)
        #expect(try receiver.run("cat > received", "--once").status == 0)
    }

    @Test("replay gives up after the given time without a delivery, even if other processes used the store")
    func givesUp() throws {
        let receiver = try CommandReceiver(1...3)
        let process = try receiver.start("touch begun; exit 75", ["--once", "--give-up-after", "1s"])
        while process.isRunning { try receiver.store.run("region heartbeat", "eu") }
        #expect(process.terminationStatus == 75)
        #expect(try receiver.store.statistics("eu")["entries"] as? Int == 3)
    }
}
