import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The tool on a store with leases", .timeout(minutes: 20), .throttled) struct LeaseCommandTests {
    @Test("a failover says why it waits, and its number lets another command finish it") func off() throws {
        let store = try ToolStore("--lease", "1h")
        let service = try Service(opening: store.path)
        let (tool, errorOutput) = (Tool.process(["region", "fail", store.path, "us", "--format", "table"]), Pipe())
        (tool.standardOutput, tool.standardError) = (Pipe(), errorOutput)
        try tool.run()
        let waiting = String(decoding: errorOutput.fileHandleForReading.availableData, as: UTF8.self)
        #expect(waiting.contains("(closing 1); its last lease may be valid for"), "\(waiting)")
        #expect(
            try store.run("region status", "--format", "table").output.contains("A failover is pending (closing 1)")
        )
        #expect(try store.run("region fail", "us", "--primary-is-off", "2").status == 1)
        let stale = try store.run("region fail", "us", "--primary-is-off", "1", "--if-epoch", "7")
        #expect(stale.errorOutput.contains("expects epoch 7"), "\(stale.errorOutput)")
        #expect(try store.run("region fail", "us", "--primary-is-off", "1").output.contains(#""promoted":"eu""#))
        #expect(try tool.terminationStatus == 0 && service.close())
    }

    @Test("a switchover that the old primary does not confirm is withdrawn") func unconfirmed() throws {
        let store = try ToolStore("--lease", "20ms")
        let outcome = try store.run("region switchover", "eu", "--within", "50ms")
        #expect(
            outcome.status == 1 && outcome.errorOutput.contains("'us' remains the primary"),
            "\(outcome.errorOutput)"
        )
        #expect(try store.run("region lease").output == #"{"leaseMs":20,"waitMs":25,"closing":null}"# + "\n")
    }

    @Test("each copy of a store has its leases", arguments: ["compact", "restore", "recover", "dump"]) func copies(
        subcommand: String
    ) throws {
        let store = try ToolStore("--lease", "2s")
        let copy = ToolStore(store.directory.appending("copy"), in: store.directory)
        let outcome =
            subcommand == "dump"
            ? try copy.run("load", input: try store.run("dump").output)
            : try Tool.run([subcommand, store.path, "--to", copy.path] + (subcommand == "restore" ? ["--yes"] : []))
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try copy.run("region lease").output.contains(#""leaseMs":2000"#))
        #expect(try copy.run("check", "--level", "full").status == 0)
    }

    @Test("a command follows each lead, and runs again until it succeeds") func follow() throws {
        let store = try ToolStore()
        let (service, file) = (try Service(opening: store.path), store.directory.appending("leads"))
        let command = "echo $HOLDFAST_PRIMARY $HOLDFAST_EPOCH >>'\(file)'; [ $(wc -l <'\(file)') != 2 ]"
        let (tool, output) = (
            Tool.process(["region", "follow", store.path, "--exec", command, "--limit", "2"]), Pipe()
        )
        (tool.standardOutput, tool.standardError) = (output, Pipe())
        try tool.run()
        #expect(String(decoding: output.fileHandleForReading.availableData, as: UTF8.self) == "us leads in epoch 1\n")
        try store.run("region switchover", "ap")
        #expect(try tool.terminationStatus == 0 && service.close())
        #expect(try String(contentsOfFile: file, encoding: .utf8) == "us 1\nap 2\nap 2\n")
    }
}
