import HoldfastTesting
import TestSupport
import Testing

@Suite("The replicated failover controller", .throttled) struct FailoverConformanceTests {
    static let conformance = StateMachineConformance()

    @Test(
        "the replicated failover controller passes the conformance suite of state machines",
        arguments: Rounds.quarter(conformance.cases)
    )
    func conforms(case: ConformanceCase) async throws { try await `case`.run() }

    @Test("the conformance suite has at least 60 cases, each with a name of its own") func count() {
        let names = Set(Self.conformance.cases.map(\.description))
        #expect(names.count == Self.conformance.cases.count && names.count >= 60)
    }
}
