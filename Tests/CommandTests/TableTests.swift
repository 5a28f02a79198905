import TestSupport
import Testing

@testable import HoldfastTool

@Suite("The tables of the tool", .throttled) struct TableTests {
    @Test("columns are aligned, also after wide characters and combining marks") func aligned() throws {
        let store = try ToolStore()
        let keys = ["目録", "e\u{301}tat", "plain-key"]
        let input = keys.map { #"{"key":"\#($0)","value":"v"}"# }.joined(separator: "\n")
        try store.run("append", "--region", "eu", input: input)
        let lines = try store.run("records", "--values", "utf8", "--format", "table").lines
        try #require(lines.count == 4)
        #expect(Set(lines.dropFirst().map(columnCount)).count == 1, "\(lines)")
        #expect(columnCount(lines[1]) == columnCount(lines[0]) - "value".count + 1)
    }
}
