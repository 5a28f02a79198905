import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("A signal during holdfast drain", .serialized, .throttled) struct DrainSignalTests {
    /// The entries of a queue that takes two steps to drain, and of one that is only larger than a pipe.
    private static let (twoSteps, oneStep) = (36, 2)
    private static let valueBytes = 512 << 10

    private func store(_ entries: Int) throws -> ToolStore {
        let store = try ToolStore()
        let value = String(repeating: "v", count: Self.valueBytes)
        let lines = (1...entries).map {
            #"{"origin":"us","incarnation":0,"sequence":\#($0),"key":"k\#($0)","value":"\#(value)"}"# + "\n"
        }
        try store.run("append", "--region", "eu", input: lines.joined())
        return store
    }

    /// Starts a drain whose standard output and standard error are pipes.
    private func drain(_ store: ToolStore, _ options: String...) throws -> (
        Program, output: FileHandle, errorOutput: Pipe
    ) {
        let process = Tool.process(["drain", store.path, "--region", "eu", "--values", "utf8"] + options)
        let (output, errorOutput) = (Pipe(), Pipe())
        process.standardInput = FileHandle.nullDevice
        process.standardOutput = output
        process.standardError = errorOutput
        try process.run()
        return (process, output.fileHandleForReading, errorOutput)
    }

    private func text(_ errorOutput: Pipe) throws -> String {
        String(decoding: try errorOutput.fileHandleForReading.readToEnd() ?? Data(), as: UTF8.self)
    }

    private func positions(_ output: Data) throws -> [Int] {
        try output.split(separator: UInt8(ascii: "\n")).map { line in
            let entry = try #require(try JSONSerialization.jsonObject(with: line) as? [String: Any])
            return try #require(entry["position"] as? Int)
        }
    }

    @Test(
        "a signal leaves each entry either printed or queued, and drain reports how many it took",
        arguments: Rounds.quarter([(SIGINT, twoSteps), (SIGTERM, oneStep), (SIGHUP, oneStep)])
    )
    func oneSignal(signal: Int32, entries: Int) throws {
        let (store, seed) = (try store(entries), UInt64(signal))
        var random = SplitMix64(seed: seed)
        let told: [Int32: String] = [SIGINT: "SIGINT", SIGTERM: "SIGTERM", SIGHUP: "SIGHUP"]
        var printed: [Int] = []
        while printed.count < entries {
            let (process, output, errorOutput) = try drain(store)
            // The signal comes after a random number of bytes: during any step, or while the pipe still has output.
            var read =
                try output.read(upToCount: Int.random(in: 1...(entries * Self.valueBytes), using: &random)) ?? Data()
            kill(process.processIdentifier, signal)
            read += try output.readToEnd() ?? Data()
            process.waitUntilExit()
            let said = try text(errorOutput)
            let taken = try positions(read)
            printed += taken
            #expect(process.terminationReason == .uncaughtSignal || said.isEmpty, "seed \(seed): \(said)")
            if process.terminationReason == .uncaughtSignal {
                #expect(process.terminationStatus == signal)
                let count =
                    "Interrupted by \(told[signal] ?? ""): \(taken.count) entries were printed and removed from the queue, "
                    + "the last one at position \(taken.last ?? 0); "
                #expect(said.contains(count), "seed \(seed): \(said)")
            }
            let left = try #require(try store.statistics("eu")["entries"] as? Int)
            #expect(printed == Array(1...(entries - left)), "seed \(seed)")
        }
        #expect(try store.run("check", "--level", "full").status == 0)
    }

    @Test("a second signal ends a drain whose output nobody reads, and no entry is taken") func unread() throws {
        let store = try store(Self.oneStep)
        let (process, output, errorOutput) = try drain(store)
        // The first byte shows that the first step is being printed, which is more than the pipe can hold.
        var read = try output.read(upToCount: 1) ?? Data()
        while process.isRunning {
            kill(process.processIdentifier, SIGINT)
            usleep(10_000)
        }
        read += try output.readToEnd() ?? Data()
        #expect(process.terminationReason == .uncaughtSignal && process.terminationStatus == SIGINT)
        #expect(try store.statistics("eu")["entries"] as? Int == Self.oneStep)
        let said = try text(errorOutput)
        #expect(said.contains("no entry was removed; \(Self.oneStep) entries stay queued."), "\(said)")
        #expect(read.count < Self.valueBytes)
    }

    @Test("drain ignores a signal that its parent process has set to be ignored") func ignored() throws {
        let store = try store(Self.oneStep)
        let drain = #"trap '' HUP; exec "$@""#
        let words = ["-c", drain, "sh", Tool.path(), "drain", store.path, "--region", "eu", "--values", "utf8"]
        let process = Tool.process(words, program: "/bin/sh")
        let output = Pipe()
        process.standardInput = FileHandle.nullDevice
        process.standardOutput = output
        try process.run()
        var read = try output.fileHandleForReading.read(upToCount: 1) ?? Data()
        kill(process.processIdentifier, SIGHUP)
        read += try output.fileHandleForReading.readToEnd() ?? Data()
        #expect(process.terminationReason == .exit && process.terminationStatus == 0)
        #expect(try positions(read) == Array(1...Self.oneStep))
    }
}
