import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("The reference for adapters of engines", .throttled) struct PlugReferenceTests {
    @Test("each rule of the conformance suites has a case") func rules() {
        let cases = FailoverConformanceTests.conformance.cases + MemoryLogTests.conformance.cases
        #expect(Set((cases + MemoryEngineTests.conformance.cases).map(\.rule)) == Set(ConformanceRule.allCases))
    }

    @Test("the signature of `lead` in its doc comment is one that is compiled here") func signature() throws {
        let file = Tool.source("Sources/Replication/RaftApply/Engine/ReplicatedLog.swift")
        let comments = try String(contentsOf: file, encoding: .utf8).replacing("    /// ", with: "")
        let start = try #require(comments.range(of: "func lead(\n"))
        let signature = comments[start.lowerBound...].prefix { $0 != "`" }.split(separator: "\n")
        let source = try String(contentsOf: Tool.source("Tests/RaftApplyTests/DefectiveLog.swift"), encoding: .utf8)
        #expect(signature.count == 4 && source.contains(signature.map { "    " + $0 }.joined(separator: "\n")))
    }
}
