import Holdfast
import HoldfastLMDB
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("A region's row that is older than its queue", .throttled) struct OldRowTests {
    @Test(
        "every subcommand that relies on an outdated region row reports it, and prints the entries that the row covers"
    )
    func told() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", "--batch", "3", input: ToolStore.lines(1...3))
        let old = try store.row("eu")
        try store.run("append", "--region", "eu", "--batch", "1", input: ToolStore.lines(4...14))
        try store.change { transaction in
            let regions = try #require(try transaction.database(Table.regions.name, create: false))
            let key = Key.region("eu")
            let value = Row.seal(old.encoded(), key: key, in: .regions)
            try transaction.put(key, value.span, in: regions)
        }
        for subcommand in [
            ["dump"], ["dump", "--entries-only"], ["dump", "--consistent"], ["records"], ["records", "--reverse"],
            ["records", "--region", "eu", "--to", "2"], ["queues"],
        ] {
            let outcome = try Tool.run([subcommand[0], store.path] + subcommand.dropFirst())
            #expect(outcome.status == 65, "\(subcommand)")
            #expect(
                outcome.errorOutput.contains("eu") && outcome.errorOutput.contains("position 4"),
                "\(subcommand): \(outcome.errorOutput)"
            )
            let count = outcome.lines.count { $0.contains(#""sequence""#) }
            #expect(count == (subcommand == ["queues"] ? 0 : subcommand.last == "2" ? 2 : 3), "\(subcommand)")
        }
        #expect(try store.run("queues").lines.count == 3)
        let got = try store.run("get", "--region", "eu", "--position", "9")
        #expect(got.status == 65 && got.errorOutput.contains("position 4"), "\(got.errorOutput)")
        #expect(try store.run("get", "--region", "eu", "--position", "2").status == 0)
        #expect(try store.run("records", "--region", "ap").status == 0)
        let watched = try store.run("queues", "--watch", "--limit", "1", "--format", "table")
        #expect(watched.output.contains("damaged"), "\(watched.output) \(watched.errorOutput)")
    }
}
