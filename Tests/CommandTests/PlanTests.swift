import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Subcommands that only print a plan without --yes", .throttled) struct PlanTests {
    @Test(
        "the last line says that nothing was changed, and its command applies the plan",
        arguments: [
            "compact STORE --in-place", "restore STORE --to STORE-restored",
            "region limits STORE eu --entries 20 --overflow dropOldest",
        ]
    )
    func lastLine(command: String) throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...50))
        let command = command.replacing("STORE", with: store.path)
        let words = command.split(separator: " ").map(String.init)
        func state() throws -> [String] {
            let files = try FileManager.default.subpathsOfDirectory(atPath: store.directory.path).sorted()
            return files + [try store.run("digest").output]
        }
        let before = try state()
        let line = "Nothing was changed. To apply this plan, run: holdfast \(command)"

        let table = try Tool.run(words + ["--format", "table"])
        #expect(table.status == 0)
        #expect(table.lines.last?.hasPrefix(line) == true && table.output.hasSuffix(" --yes\n"), "\(table.output)")
        // A pipe gets JSON, so standard error has the line for a person.
        let piped = try Tool.run(words)
        #expect(piped.status == 0 && piped.lines.count == 1)
        #expect(piped.errorOutput.withoutPlanDigest == "holdfast: \(line) --yes\n")
        // A program that asks for JSON also reads standard error.
        let json = try Tool.run(words + ["--format", "json"])
        #expect(json.status == 0 && json.errorOutput.isEmpty)
        #expect(try state() == before)

        let next = try #require(table.lines.last?.components(separatedBy: ": holdfast ").last)
        let applied = try Tool.run(next.split(separator: " ").map(String.init))
        #expect(applied.status == 0 && !applied.output.contains("Nothing was changed"), "\(applied.errorOutput)")
        #expect(try state() != before || command.hasPrefix("compact"))
    }
}
