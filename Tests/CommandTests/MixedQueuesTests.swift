import CrashOracle
import Foundation
import TestSupport
import Testing

@Suite("Appending an export of several queues", .throttled) struct MixedQueuesTests {
    /// The entries of the queues of "ap" and "eu", in that order; each queue has more than one batch.
    private func export(_ options: String...) throws -> String {
        let source = try ToolStore()
        #expect(
            try source.run("append", "--region", "eu", "--region", "ap", input: ToolStore.lines(1...300)).status == 0
        )
        return try Tool.run(["records", source.path, "--values", "base64", "--format", "jsonl"] + options).output
    }

    @Test("a file is refused before anything is queued", arguments: ["--skip-malformed", "--as-new", "--print-acks"])
    func file(option: String) throws {
        let target = try ToolStore()
        let file = target.directory.appending("export.jsonl")
        try export().write(toFile: file, atomically: false, encoding: .utf8)
        let outcome = try target.run("append", file, "--region", "eu", option)
        #expect(outcome.status != 0 && outcome.errorOutput.contains("from the queue of 'eu'"), "\(outcome.errorOutput)")
        #expect(try target.statistics("eu")["entries"] as? Int == 0)
    }

    @Test("so is a file on standard input") func redirected() throws {
        let target = try ToolStore()
        #expect(try target.run("append", "--region", "eu", input: try export()).status != 0)
        #expect(try target.statistics("eu")["entries"] as? Int == 0)
    }

    @Test("a pipe is refused at the second queue, even if malformed lines are skipped") func stream() throws {
        let target = try ToolStore()
        let script = #"cat | TMPDIR="$2" "$0" append "$1" --region ap --skip-malformed"#
        let arguments = ["-c", script, Tool.path("holdfast"), target.path, target.directory.path]
        let outcome = try Tool.run(arguments, input: try export(), program: "/bin/sh")
        #expect(outcome.status != 0 && outcome.errorOutput.contains("holdfast drop"))
        #expect(outcome.errorOutput.contains("--as-new") && !outcome.errorOutput.contains("holdfast append"))
    }

    @Test("one region's entries can be queued for another") func oneQueue() throws {
        let target = try ToolStore()
        #expect(try target.run("append", "--region", "eu", input: try export("--region", "ap")).status == 0)
        #expect(try target.statistics("eu")["entries"] as? Int == 300)
    }
}
