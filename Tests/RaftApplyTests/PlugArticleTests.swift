import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The article Plug into your Raft", .throttled) struct PlugArticleTests {
    private static func article() throws -> String {
        try String(
            contentsOf: Tool.source("Documentation/PlugIntoYourRaft.md"),
            encoding: .utf8
        )
    }

    @Test("the table of rules lists those of the conformance suites, and each has a case") func rules() throws {
        let table = try #require(try Self.article().components(separatedBy: "| rule | meaning |\n|---|---|\n").last)
        let listed = table.split(separator: "\n").prefix { $0.hasPrefix("| `") }.compactMap {
            $0.split(separator: "`").dropFirst().first
        }
        #expect(listed.map(String.init) == ConformanceRule.allCases.map { "\($0)" })
        let cases = FailoverConformanceTests.conformance.cases + MemoryLogTests.conformance.cases
        #expect(Set((cases + MemoryEngineTests.conformance.cases).map(\.rule)) == Set(ConformanceRule.allCases))
    }

    @Test("the signature of `lead` in the article is one that is compiled here") func signature() throws {
        let article = try Self.article()
        let start = try #require(article.range(of: "func lead(\n"))
        let signature = article[start.lowerBound...].prefix { $0 != "`" }.split(separator: "\n")
        let source = try String(contentsOf: Tool.source("Tests/RaftApplyTests/DefectiveLog.swift"), encoding: .utf8)
        #expect(signature.count == 4 && source.contains(signature.map { "    " + $0 }.joined(separator: "\n")))
    }
}
