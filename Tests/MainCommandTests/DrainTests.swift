import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("holdfast drain", .throttled) struct DrainTests {
    private static let entries = 2000

    private func store(_ entries: Int = Self.entries) throws -> ToolStore {
        let store = try ToolStore()
        let appended = try store.run("append", "--region", "eu", input: ToolStore.lines(1...entries))
        try #require(appended.status == 0, "\(appended.errorOutput)")
        return store
    }

    /// Runs a line of bash, in which `$@` is a drain of the store.
    private func bash(_ line: String, _ store: ToolStore, _ options: String...) throws -> Tool.Outcome {
        let words = ["-c", line, "bash", Tool.path(), "drain", store.path, "--region", "eu"]
        return try Tool.run(words + options, program: "/bin/bash")
    }

    private func queued(_ store: ToolStore) throws -> [Int] {
        try store.run("records", "--region", "eu", "--format", "jsonl").lines.compactMap {
            try object($0)?["position"] as? Int
        }
    }

    @Test("drain prints each entry that it takes exactly once, in every format", arguments: ["jsonl", "json", "table"])
    func all(format: String) throws {
        let store = try store(300)
        #expect(try store.run("drain", "--region", "eu", "--limit", "0").status == 64)
        let first = try store.run("drain", "--region", "eu", "--limit", "100", "--format", format, "--yes")
        #expect(first.status == 0 && first.errorOutput.isEmpty, "\(first.errorOutput)")
        #expect(first.lines.count == (format == "table" ? 101 : 100))
        #expect(try queued(store) == Array(101...300))
        #expect(try store.run("drain", "--region", "eu", "--format", format, "--yes").output.contains("k300"))
        let statistics = try store.statistics("eu")
        #expect(statistics["drained"] as? Int == 300 && statistics["acknowledged"] as? Int == 0)
        #expect(try store.run("check", "--level", "full").status == 0)
    }

    @Test("drain takes no entry if it cannot print, and says so", arguments: ["jsonl", "json", "table"])
    func fullDevice(format: String) throws {
        let store = try store()
        let outcome = try bash(#""$@" > /dev/full"#, store, "--yes", "--format", format)
        #expect(outcome.status == 74)
        #expect(
            outcome.errorOutput.contains("no entry was removed")
                && outcome.errorOutput.contains("2000 entries stay queued")
        )
        #expect(try queued(store) == Array(1...Self.entries))
    }

    @Test("drain to a disk that becomes full leaves each entry either in a complete line or in the queue")
    func fullDisk() throws {
        let store = try store()
        // The output can grow by this many bytes before it reaches the limit on file sizes, which the store's files
        // stay below.
        let (limit, room) = (64 << 20, 50_000)
        let output = store.directory.appending("output")
        try Data().write(to: URL(fileURLWithPath: output))
        let file = try FileHandle(forWritingTo: URL(fileURLWithPath: output))
        try file.truncate(atOffset: UInt64(limit - room))
        let outcome = try bash(#"ulimit -f \#(limit >> 10); "$@" >> '\#(output)'"#, store)
        #expect(outcome.status == 74, "\(outcome.errorOutput)")
        let reading = try FileHandle(forReadingFrom: URL(fileURLWithPath: output))
        try reading.seek(toOffset: UInt64(limit - room))
        let text = String(decoding: try reading.readToEnd() ?? Data(), as: UTF8.self)
        let whole = text.split(separator: "\n", omittingEmptySubsequences: false).dropLast()
        let printed = try whole.compactMap { try object(String($0))?["position"] as? Int }
        #expect(printed.count > 100 && printed.count < Self.entries)
        #expect(try printed + queued(store) == Array(1...Self.entries))
        #expect(
            outcome.errorOutput.contains("\(printed.count) entries were printed and removed"),
            "\(outcome.errorOutput)"
        )
        #expect(
            outcome.errorOutput.contains("\(Self.entries - printed.count) entries stay queued"),
            "\(outcome.errorOutput)"
        )
    }

    @Test("drain to a pipe takes no entry if the reader stops early", arguments: [5, 2000])
    func closedPipe(entries: Int) throws {
        let store = try store(entries)
        // A shell reads a line byte by byte, and `head` as much as it gets.
        for reader in ["{ read -r line; }", "head -n 1 > /dev/null"] {
            let outcome = try bash(#""$@" | \#(reader); exit ${PIPESTATUS[0]}"#, store)
            #expect(outcome.status == 74)
            #expect(outcome.errorOutput.contains("\(entries) entries stay queued"), "\(reader): \(outcome.errorOutput)")
            #expect(try queued(store) == Array(1...entries), "\(reader)")
        }
        let read = try bash(#""$@" | cat"#, store)
        #expect(read.lines.count == entries && read.errorOutput.isEmpty, "\(read.errorOutput)")
        #expect(try queued(store).isEmpty)
    }

    @Test("a drain that is killed while its output is read leaves each entry printed or queued") func killed() throws {
        let store = try store()
        let process = Tool.process(["drain", store.path, "--region", "eu"])
        let output = Pipe()
        process.standardInput = FileHandle.nullDevice
        process.standardOutput = output
        try process.run()
        let begin = try output.fileHandleForReading.read(upToCount: 1000) ?? Data()
        // Other processes cannot take entries meanwhile.
        #expect(try store.run("ack", "--region", "eu", "--through", "1").status == 75)
        kill(process.processIdentifier, SIGKILL)
        process.waitUntilExit()
        #expect(begin.count == 1000)
        #expect(try queued(store) == Array(1...Self.entries))
    }
}
