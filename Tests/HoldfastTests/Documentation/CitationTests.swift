import Foundation
import TestSupport
import Testing

@Suite("The table of tests in the article Testing", .throttled) struct CitationTests {
    @Test("every row of the table names existing suites") func suites() throws {
        let article = try String(contentsOf: Tool.source("Documentation/Testing.md"), encoding: .utf8)
        let table = try #require(article.range(of: "| when this happens | you have | shown by |\n|---|---|---|\n"))
        let rows = article[table.upperBound...].split(separator: "\n", omittingEmptySubsequences: false)
            .prefix { $0.hasPrefix("|") }
        #expect(rows.count >= 11)
        let files = try FileManager.default.subpathsOfDirectory(atPath: Tool.source("Tests").path)
        // Each suite is in a file with its name.
        for row in rows {
            let cell = try #require(row.split(separator: "|").last)
            let names = cell.matches(of: /`(\w+)`/).map(\.output.1)
            #expect(!names.isEmpty, "\(row)")
            for name in names {
                #expect(files.contains { $0.hasSuffix("/\(name).swift") }, "there is no suite \(name)")
            }
        }
    }
}
