import HoldfastTesting
import TestSupport
import Testing

@Suite("The reference for adapters of engines", .throttled) struct PlugReferenceTests {
    @Test("each rule of the conformance suites has a case") func rules() {
        let cases = FailoverConformanceTests.conformance.cases + MemoryLogTests.conformance.cases
        #expect(Set((cases + MemoryEngineTests.conformance.cases).map(\.rule)) == Set(ConformanceRule.allCases))
    }
}
