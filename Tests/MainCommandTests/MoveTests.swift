import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The subcommand move", .throttled) struct MoveTests {
    private func keys(_ store: ToolStore, _ region: String) throws -> [String] {
        try store.rows("records", "--region", region).compactMap { $0["key"] as? String }
    }

    @Test("a queue moves in order into a store in use, behind the entries that are there") func otherStore() throws {
        let (source, target) = (try ToolStore(), try ToolStore())
        try source.run("append", "--region", "eu", input: ToolStore.lines(2...5))
        try target.run("append", "--region", "ap", input: ToolStore.lines(1...2))
        let service = try Service(opening: target.path)
        try source.run("move", "--region", "eu", "--to-store", target.path, "--to-region", "ap")
        #expect(try keys(source, "eu").count == 4)
        let result = try source.rows("move", "--region", "eu", "--to-store", target.path, "--to-region", "ap", "--yes")
        #expect(result.map { [$0["moved"] as? Int, $0["duplicates"] as? Int] } == [[4, 1]])
        #expect(try keys(source, "eu") == [] && keys(target, "ap") == ["k1", "k2", "k3", "k4", "k5"])
        #expect(try service.close())
    }

    @Test("a move back is refused, because the first queue would ignore the writes, unless they get new identities")
    func back() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        try store.run("move", "--region", "eu", "--to-region", "ap", "--yes")
        let refused = try store.run("move", "--region", "ap", "--to-region", "eu", "--yes")
        #expect(refused.status == 1 && refused.errorOutput.contains("--as-new"), "\(refused.errorOutput)")
        #expect(try keys(store, "ap") == ["k1", "k2", "k3"])
        try store.run("move", "--region", "ap", "--to-region", "eu", "--as-new", "--force", "--yes")
        #expect(try keys(store, "ap") == [] && keys(store, "eu") == ["k1", "k2", "k3"])
    }

    @Test(
        "a move that would lose a write changes neither queue",
        arguments: ["same", "conflict", "dropOldest"]
    )
    func refusals(cause: String) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...3))
        let other = cause == "conflict" ? ToolStore.lines(2...2).replacing("v2", with: "other") : ToolStore.lines(9...9)
        try store.run("append", "--region", "ap", input: other)
        if cause == "dropOldest" {
            try store.run("region limits", "--region", "ap", "--entries", "3", "--overflow", cause, "--yes")
        }
        #expect(
            try store.run("move", "--region", "eu", "--to-region", cause == "same" ? "eu" : "ap", "--yes").status != 0
        )
        #expect(try keys(store, "eu").count == 3 && keys(store, "ap").count == 1)
    }
}
