import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("What get says about a write that is not queued", .throttled) struct FateTests {
    private func fate(_ path: String, _ words: String...) throws -> String? {
        let outcome = try Tool.run(["get", path, "--region", "eu", "--format", "json"] + words)
        guard outcome.status != 0 else { return "queued" }
        #expect(outcome.status == 66, "\(outcome.errorOutput)")
        return try (object(outcome.errorOutput)?["error"] as? [String: Any])?["fate"] as? String
    }

    @Test("each way to leave a queue has its own answer, by position and by identity, also in a backup") func fates()
        throws
    {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(101...109))
        try store.run("ack", "--region", "eu", "--through", "1")
        try store.run("drain", "--region", "eu", "--limit", "1")
        try store.run("region limits", "--region", "eu", "--entries", "6", "--overflow", "dropOldest", "--yes")
        try store.run("drop", "--region", "eu", "--position", "5", "--yes")
        try store.run("park", "--region", "eu", "--from", "6", "--to", "8", "--yes")
        try store.run("dlq drop", "--region", "eu", "--position", "7", "--yes")
        try store.run("dlq retry", "--region", "eu", "--position", "8")
        try store.run("ack", "--region", "eu", "--through", "4")
        let backup = store.directory.appending("backup")
        try store.run("backup", "--to", backup)
        let common = ["delivered", "drained", "dropped", "delivered", "deleted", "deadLetter", "discarded"]
        for path in [store.path, backup] {
            #expect(
                try (1...11).map { try fate(path, "--position", "\($0)") } == common + [
                    "retried", "queued", "queued", "neverQueued",
                ]
            )
            #expect(
                try (101...110).map { try fate(path, "--origin", "us", "--sequence", "\($0)") } == common + [
                    "queued", "queued", "neverQueued",
                ]
            )
        }
    }

    @Test("a store of an earlier release, which has no record of its drains, does not claim a delivery") func earlier()
        throws
    {
        let directory = try TemporaryDirectory()
        try Fixture(name: "left").copy(to: directory.appending("store"))
        let outcome = try Tool.run(["get", directory.appending("store"), "--region", "ap", "--position", "2"])
        #expect(outcome.status == 66 && outcome.errorOutput.contains("cannot tell"), "\(outcome.errorOutput)")
    }
}
