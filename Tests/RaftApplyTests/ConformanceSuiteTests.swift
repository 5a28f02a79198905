import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("The conformance suite of state machines", .throttled) struct ConformanceSuiteTests {
    private static func cases(_ defect: Defect?) -> [ConformanceCase] {
        StateMachineConformance(ToyCommands()) { path in try ToyMachine(path: path, defect: defect) }.cases
    }

    @Test("the conformance suite accepts a correct machine", arguments: Rounds.sample(cases(nil), step: 3))
    func right(case: ConformanceCase) async throws { try await `case`.run() }

    @Test("the conformance suite finds each defect", arguments: Rounds.sample(Defect.allCases, step: 4)) func catches(
        defect: Defect
    ) async {
        var caught: String?
        for `case` in Self.cases(defect) where caught == nil {
            do {
                try await `case`.run()
            } catch {
                caught = `case`.description
            }
        }
        print("conformance: \(defect.rawValue) is caught by: \(caught ?? "nothing")")
        #expect(caught != nil, "\(defect) passes")
    }
}
