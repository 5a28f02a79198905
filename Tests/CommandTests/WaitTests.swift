import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

@Suite("A subcommand that finds the store in use", .throttled) struct WaitTests {
    @Test("many waiting subcommands all get their turn") func many() throws {
        let store = try ToolStore()
        let count = 24
        let processes = try (1...count).map { number in
            let process = Tool.process(["append", store.path, "--region", "eu", "--wait", "5min"])
            let input = Pipe()
            process.standardInput = input
            process.standardOutput = FileHandle.nullDevice
            try process.run()
            input.fileHandleForWriting.write(Data(ToolStore.lines(number...number).utf8))
            try input.fileHandleForWriting.close()
            return process
        }
        #expect(processes.allSatisfy { $0.terminationStatus == 0 })
        #expect(try store.statistics("eu")["entries"] as? Int == count)
    }

    @Test(
        "a waiting subcommand names the process that has the store open, and continues when that process closes it",
        arguments: Rounds.quarter([
            ["ack", "--region", "eu", "--through", "1"], ["compact", "--in-place", "--yes"], ["digest"], ["upgrade"],
        ])
    )
    func tells(subcommand: [String]) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...1))
        let holder = try Service(holding: store.path)
        let waiting = Tool.process([subcommand[0], store.path] + subcommand[1...] + ["--wait", "5min"])
        let errorOutput = Pipe()
        waiting.standardOutput = FileHandle.nullDevice
        waiting.standardError = errorOutput
        try waiting.run()
        let said = String(decoding: errorOutput.fileHandleForReading.availableData, as: UTF8.self)
        #expect(said.contains("waiting for the store"), "\(said)")
        #expect(said.contains("pid \(holder.processID)"), "\(said)")
        #expect(try holder.close())
        #expect(waiting.terminationStatus == 0)
    }

    @Test("a subcommand that may not wait is refused at once, or after its time, and names the store's owner")
    func refused() throws {
        let store = try ToolStore()
        let holder = try Service(holding: store.path)
        for time in ["0s", "50ms"] {
            let outcome = try store.run("ack", "--region", "eu", "--through", "1", "--wait", time)
            #expect(outcome.status == 75)
            #expect(outcome.errorOutput.contains("pid \(holder.processID)"), "\(outcome.errorOutput)")
        }
        #expect(try holder.close())
    }

    @Test("a signal ends a waiting subcommand at once", arguments: Rounds.quarter([SIGINT, SIGTERM])) func signal(
        number: CInt
    ) throws {
        let store = try ToolStore()
        let holder = try Service(holding: store.path)
        let waiting = Tool.process(["ack", store.path, "--region", "eu", "--through", "1", "--wait", "1h"])
        let errorOutput = Pipe()
        waiting.standardError = errorOutput
        try waiting.run()
        // The message shows that the subcommand is waiting.
        _ = errorOutput.fileHandleForReading.availableData
        kill(waiting.processIdentifier, number)
        #expect(waiting.terminationReason == .uncaughtSignal && waiting.terminationStatus == number)
        #expect(try holder.close())
    }
}
