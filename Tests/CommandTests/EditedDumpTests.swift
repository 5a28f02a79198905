import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("A dump that was edited by hand", .throttled) struct EditedDumpTests {
    /// Edits of the trailer: a name, the original text and its replacement.
    private static let trailers: [(name: String, from: String, to: String)] = [
        ("beyond the queue", "[]", #"[{"region":"eu","last":18446744073709551615}]"#),
        ("one beyond the queue", "[]", #"[{"region":"eu","last":13}]"#),
        ("inside the queue", "[]", #"[{"region":"eu","last":5}]"#),
        ("of a region that is none", "[]", #"[{"region":"mars","last":5}]"#),
        ("in another form", "[]", #""none""#), ("nothing", #","acknowledgedMeanwhile":[]"#, ""),
        ("by another program", #""trailer":"holdfast""#, #""trailer":"zzz""#),
    ]

    @Test(
        "load refuses a dump whose edited trailer gives up entries, and creates no store",
        arguments: Rounds.quarter(0..<trailers.count)
    )
    func trailer(which: Int) throws {
        let (name, from, to) = Self.trailers[which]
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...12))
        let dump = try store.run("dump")
        #expect(dump.status == 0)
        var lines = dump.output.split(separator: "\n").map(String.init)
        let trailer = try #require(lines.last)
        lines.removeLast()
        let edited = trailer.replacingOccurrences(of: from, with: to)
        try #require(edited != trailer)
        let new = store.directory.appending("new")
        let loaded = try Tool.run(["load", new], input: (lines + [edited]).joined(separator: "\n") + "\n")
        #expect(loaded.status == 65, "\(name): \(loaded.status) \(loaded.output)")
        #expect(!FileManager.default.fileExists(atPath: new + "/data.mdb"), "\(name)")
        // The original dump can be loaded.
        let whole = try Tool.run(["load", new], input: dump.output)
        #expect(whole.status == 0, "\(whole.errorOutput)")
    }
}
