import Foundation
import TestSupport
import Testing

@Suite("The links in the documentation", .throttled) struct PageLinkTests {
    private static func pages(in folder: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: Tool.source(folder).path).filter { $0.hasSuffix(".md") }
    }

    @Test("every relative link leads to a file and a heading that exist") func targets() throws {
        let examples = try FileManager.default.contentsOfDirectory(atPath: Tool.source("Examples").path)
            .filter { $0 != "README.md" }
        var count = 0
        for folder in [".", "Documentation", "Benchmarks", "Examples", "Tests", "Tools"]
            + examples.map({ "Examples/\($0)" })
        {
            for name in try Self.pages(in: folder) {
                for link in try MarkdownPage(Tool.source("\(folder)/\(name)")).links {
                    count += 1
                    let parts = link.split(separator: "#", omittingEmptySubsequences: false).map(String.init)
                    let target = Tool.source("\(folder)/\(parts[0].isEmpty ? name : parts[0])")
                    let exists = FileManager.default.fileExists(atPath: target.path)
                    #expect(exists, "\(folder)/\(name) links to \(link)")
                    guard exists, parts.count > 1 else { continue }
                    #expect(try MarkdownPage(target).anchors.contains(parts[1]), "\(folder)/\(name) links to \(link)")
                }
            }
        }
        #expect(count > 100)
    }

    @Test("the table of contents lists every page of the manual") func contents() throws {
        let listed = try MarkdownPage(Tool.source("Documentation/README.md")).links
        for name in try Self.pages(in: "Documentation") where name != "README.md" {
            #expect(listed.contains(name), "\(name)")
        }
    }
}
