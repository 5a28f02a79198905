import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

/// Each container numbers its processes itself, so two containers can have a process 1 on the same store.
@Suite("Two containers on one store", .throttled) struct ContainerTests {
    /// The words that run a program as process 1 of a new namespace.
    private static let isolated =
        ["--pid", "--fork", "--kill-child"] + (getuid() == 0 ? [] : ["--user", "--map-root-user"])

    /// Why this system does not allow the tests to create a namespace; nil if it does.
    private static let refusal: String? = {
        let outcome = try? Tool.run(isolated + ["true"], program: "/usr/bin/unshare")
        return outcome?.status == 0 ? nil : "unshare: \(outcome?.errorOutput ?? "it is not there")"
    }()

    @Test(
        "two containers can read a store at the same time",
        .enabled(if: refusal == nil, "\(refusal ?? "")"),
        arguments: ["backup --to", "compact --to"]
    )
    func reads(subcommand: String) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", "--batch", "10", input: ToolStore.lines(1...100))
        let next = store.directory.appending("next")
        try #require(unsafe mkfifo(next, 0o600) == 0)
        // The receiver reads a batch, and continues when the test writes to the pipe.
        let command = "cat > /dev/null; read line < '\(next)'"
        let service = Tool.process(
            Self.isolated + [Tool.path(), "replay", store.path, "--region", "eu", "--once", "--exec", command],
            program: "/usr/bin/unshare"
        )
        service.standardError = FileHandle.nullDevice
        try service.run()
        // Opening a pipe for writing waits for its reader.
        let pipe = try #require(FileHandle(forWritingAtPath: next))
        let words = subcommand.split(separator: " ").map(String.init)
        let copy = store.directory.appending("copy")
        let copied = try Tool.run(
            Self.isolated + [Tool.path(), words[0], store.path, words[1], copy],
            program: "/usr/bin/unshare"
        )
        #expect(copied.status == 0, "\(copied.errorOutput)")
        pipe.write(Data(String(repeating: "\n", count: 100).utf8))
        #expect(service.terminationStatus == 0)
        #expect(try store.statistics("eu")["entries"] as? Int == 0)
        #expect(try Tool.run(["check", copy, "--level", "full"]).status == 0)
    }
}
