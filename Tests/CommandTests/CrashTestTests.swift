import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

@Suite("The subcommand crashtest", .throttled) struct CrashTestTests {
    private struct Summary: Decodable {
        struct Violation: Decodable {
            var kind: String
            var region: String?
        }
        var rounds, kills, stores, acknowledged, received, seed: UInt64
        var milliseconds: Int64
        var violations: [Violation]
        var kept: String?
    }

    private func summary(_ outcome: Tool.Outcome) throws -> Summary {
        try JSONDecoder().decode(Summary.self, from: Data(outcome.output.utf8))
    }

    @Test("crashtest kills processes, finds no violation, and removes its files", arguments: [20_261_123 as UInt64])
    func passes(seed: UInt64) throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("crashtest")
        let outcome = try Tool.run(["crashtest", path, "--rounds", "8", "--seed", "\(seed)"])
        #expect(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
        let summary = try summary(outcome)
        print("crashtest: \(outcome.output)")
        #expect(summary.rounds == 8 && summary.kills > 0 && summary.stores == 1 && summary.seed == seed)
        #expect(summary.violations.isEmpty && summary.kept == nil)
        #expect(!FileManager.default.fileExists(atPath: path))
    }

    @Test("crashtest keeps its files if asked to, and never removes a directory that existed before")
    func keeps() throws {
        let directory = try TemporaryDirectory()
        let outcome = try Tool.run(["crashtest", directory.path, "--rounds", "1", "--format", "table"])
        #expect(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
        #expect(try FileManager.default.contentsOfDirectory(atPath: directory.path).isEmpty)
        let kept = try Tool.run(["crashtest", directory.path, "--rounds", "1", "--keep", "--format", "table"])
        #expect(kept.status == 0 && kept.output.contains("kept"))
        #expect(FileManager.default.fileExists(atPath: directory.appending("1/journal")))
        // The directory has files, so crashtest refuses it.
        let refused = try Tool.run(["crashtest", directory.path, "--rounds", "1"])
        #expect(refused.status == 73)
        #expect(FileManager.default.fileExists(atPath: directory.appending("1/journal")))
        #expect(try Tool.run(["crashtest", directory.appending("a/b"), "--rounds", "1"]).status == 73)
        #expect(try Tool.run(["crashtest", directory.path, "--rounds", "0"]).status == 64)
    }

    @Test("crashtest ends when its time is over, and prints its results") func timed() throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("crashtest")
        let outcome = try Tool.run(["crashtest", path, "--seconds", "1", "--seed", "3"])
        #expect(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
        let summary = try summary(outcome)
        #expect(summary.rounds > 0 && summary.milliseconds >= 1000 && summary.violations.isEmpty)
        // Progress is printed only on a terminal.
        #expect(outcome.errorOutput.isEmpty)
        #expect(!FileManager.default.fileExists(atPath: path))
    }

    @Test("crashtest shows its progress on a terminal, and erases that line at the end", .needsPython) func progress()
        throws
    {
        struct Ending: Decodable {
            var rest: String
            var signal, status: Int
        }
        let directory = try TemporaryDirectory()
        let script = Tool.source("Tests/CommandTests/Scripts/watch_terminal.py").path
        let subcommand = [
            "crashtest", directory.appending("crashtest"), "--seconds", "2", "--rounds", "1000", "--seed", "3",
        ]
        let outcome = try Tool.run(
            [Tool.python, script, "none", Tool.path()] + subcommand,
            program: "/usr/bin/env",
            environment: ["TERM": "xterm", "LC_ALL": "C.UTF-8", "NO_COLOR": "1"]
        )
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
        let ending = try JSONDecoder().decode(Ending.self, from: Data(outcome.output.utf8))
        #expect(ending.signal == 0 && ending.status == 0, "\(ending.rest)")
        let line = /\r\e\[Kround [0-9]+, [0-9]+ kills, [0-9]+ writes acknowledged, [0-9.]+ m?s left/
        #expect(ending.rest.contains(line), "\(ending.rest)")
        // The table begins where the progress line was.
        #expect(ending.rest.contains(/left\r\e\[Krounds +[0-9]+/), "\(ending.rest)")
    }

    /// Starts crashtest, and waits until its first process has opened its store.
    private func start(_ directory: TemporaryDirectory) throws -> (Program, Pipe) {
        let process = Tool.process(["crashtest", directory.appending("crashtest"), "--seconds", "600", "--seed", "1"])
        let pipe = Pipe()
        process.standardOutput = pipe
        process.standardError = FileHandle.nullDevice
        try process.run()
        while process.isRunning, (try? Data(contentsOf: journal(directory)).isEmpty) ?? true { sched_yield() }
        return (process, pipe)
    }

    private func journal(_ directory: TemporaryDirectory) -> URL {
        URL(fileURLWithPath: directory.appending("crashtest/1/journal"))
    }

    @Test("an interrupted crashtest prints its results, and removes its files") func interrupted() throws {
        let directory = try TemporaryDirectory()
        let (process, pipe) = try start(directory)
        kill(process.processIdentifier, SIGINT)
        let output = pipe.fileHandleForReading.readDataToEndOfFile()
        process.waitUntilExit()
        #expect(process.terminationReason == .uncaughtSignal && process.terminationStatus == SIGINT)
        #expect(try JSONDecoder().decode(Summary.self, from: output).violations.isEmpty)
        #expect(try FileManager.default.contentsOfDirectory(atPath: directory.path).isEmpty)
    }

    @Test("crashtest names a violation, exits with 65, and keeps the store") func fails() throws {
        let directory = try TemporaryDirectory()
        let (process, pipe) = try start(directory)
        // Claim that a region has received more entries than were ever queued.
        let journal = try FileHandle(forWritingTo: journal(directory))
        try journal.seekToEnd()
        try journal.write(contentsOf: Data("\nacknowledged eu 1000000 .\n".utf8))
        let output = pipe.fileHandleForReading.readDataToEndOfFile()
        process.waitUntilExit()
        #expect(process.terminationStatus == 65)
        let summary = try JSONDecoder().decode(Summary.self, from: output)
        #expect(summary.violations.contains { $0.kind == "doubled" && $0.region == "eu" })
        #expect(summary.kept == directory.appending("crashtest"))
        #expect(FileManager.default.fileExists(atPath: directory.appending("crashtest/1/store/data.mdb")))
    }
}
