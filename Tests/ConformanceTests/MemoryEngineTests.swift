import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("The engine in memory", .throttled) struct MemoryEngineTests {
    static let conformance = RaftPlugConformance { try MemoryEngine(seed: 3, faults: .all) }

    @Test(
        "a plug passes the conformance suite on an engine that loses, doubles and delays",
        arguments: Rounds.quarter(conformance.cases)
    )
    func conforms(case: ConformanceCase) async throws { try await `case`.run() }

    @Test(
        "the conformance suite of plugs finds each defect, by a case of the broken rule",
        arguments: Rounds.sample(PlugDefect.allCases, step: 3)
    )
    func catches(defect: PlugDefect) async {
        let suite = RaftPlugConformance(secondsMax: 10) { try DefectiveCluster(defect) }
        #expect(await MemoryLogTests.failure(of: suite.cases, defect.rule) != nil, "\(defect) passes")
    }

    static let application = RaftPlugConformance { try MemoryApplication() }

    @Test("an application with its own entries passes the suite", arguments: Rounds.quarter(application.cases))
    func applicationConforms(case: ConformanceCase) async throws { try await `case`.run() }

    @Test("the suite finds each defect of an application", arguments: MemoryApplication.Defect.allCases)
    func catchesApplication(defect: MemoryApplication.Defect) async {
        let suite = RaftPlugConformance { try MemoryApplication(defect) }
        #expect(await MemoryLogTests.failure(of: suite.cases, defect.rule) != nil, "\(defect) passes")
    }
}
