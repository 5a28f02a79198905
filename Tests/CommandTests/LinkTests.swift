import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Links and limits of a store's files", .throttled) struct LinkTests {
    @Test(
        "a symbolic link in place of a store's file is not followed, but refused and reported",
        arguments: ["reserve", "lock.mdb"],
        [true, false]
    )
    func link(name: String, isDangling: Bool) throws {
        let store = try ToolStore()
        let (link, target) = ("\(store.path)/\(name)", store.directory.appending("precious"))
        try FileManager.default.removeItem(atPath: link)
        if !isDangling { try Data("precious".utf8).write(to: URL(fileURLWithPath: target)) }
        try FileManager.default.createSymbolicLink(atPath: link, withDestinationPath: target)
        let refused = try store.run("append", "--region", "eu", input: ToolStore.lines(1...1))
        #expect(refused.status == 64)
        #expect(refused.errorOutput.contains("'\(link)'"), "\(refused.errorOutput)")
        #expect(refused.errorOutput.contains("  rm \(link)"), "\(refused.errorOutput)")
        let doctor = try store.run("doctor", "--format", "jsonl")
        #expect(doctor.status == 1)
        #expect(
            try doctor.lines.compactMap { try object($0) }.contains { finding in
                finding["verdict"] as? String == "fail"
                    && (finding["action"] as? String)?.contains("rm \(link)") == true
            }
        )
        let left = try? String(contentsOfFile: target, encoding: .utf8)
        #expect(left == (isDangling ? nil : "precious"))
        try FileManager.default.removeItem(atPath: link)
        #expect(try store.run("append", "--region", "eu", input: ToolStore.lines(1...1)).status == 0)
        #expect(try store.run("doctor").status == 0)
    }

    @Test("appends continue with a directory in place of the reserve file, and doctor reports it")
    func directory() throws {
        let store = try ToolStore()
        try FileManager.default.removeItem(atPath: store.path + "/reserve")
        try FileManager.default.createDirectory(atPath: store.path + "/reserve", withIntermediateDirectories: false)
        #expect(try store.run("append", "--region", "eu", input: ToolStore.lines(1...1)).status == 0)
        let doctor = try store.run("doctor", "--format", "jsonl")
        #expect(
            try doctor.lines.compactMap { try object($0) }.contains { finding in
                finding["verdict"] as? String == "warn" && finding["check"] as? String == "files"
            }
        )
    }

    @Test(
        "the error names the process's limit on file sizes, also for subcommands that free space",
        arguments: ["ack", "drain", "pause"]
    )
    func fileSize(subcommand: String) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3000))
        let words: [String: String] = [
            "ack": "ack \"$1\" --region eu --through 2000", "drain": "drain \"$1\" --region eu",
            "pause": "region pause \"$1\" eu",
        ]
        let script = "ulimit -f 40; exec \"$0\" \(try #require(words[subcommand]))"
        let refused = try Tool.run(["-c", script, Tool.path(), store.path], program: "/bin/bash")
        #expect(refused.status == 1, "\(refused.errorOutput)")
        #expect(refused.errorOutput.contains("ulimit -f"), "\(refused.errorOutput)")
        #expect(!refused.errorOutput.contains("disk is full"), "\(refused.errorOutput)")
        // A drain may print entries before it fails, but they stay queued.
        #expect(refused.output.isEmpty || subcommand == "drain")
        #expect(try store.statistics("eu")["entries"] as? Int == 3000)
    }
}
