import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("The log in memory", .throttled) struct MemoryLogTests {
    static let conformance = ReplicatedLogConformance {
        let log = MemoryLog(cluster: [4, 5])
        return ReplicatedLogConformance.Cluster(connect: { log.connect() }, changeLeader: { log.endLeadership() })
    }

    @Test("the log in memory meets the contract of a replicated log", arguments: conformance.cases)
    func conforms(case: ConformanceCase) async throws { try await `case`.run() }

    @Test(
        "the conformance suite of logs finds each defect, by a case of the broken rule",
        arguments: Rounds.quarter(LogDefect.allCases)
    )
    func catches(defect: LogDefect) async {
        let suite = ReplicatedLogConformance(secondsMax: 10) { DefectiveLog.cluster(defect) }
        #expect(await Self.failure(of: suite.cases, defect.rule) != nil, "\(defect) passes")
    }

    @Test(
        "the conformance suite of logs accepts one that appends repeated proposals again",
        arguments: ReplicatedLogConformance { DefectiveLog.cluster(nil) }.cases
    )
    func repeats(case: ConformanceCase) async throws { try await `case`.run() }

    /// The first case of a rule that fails, with its error.
    static func failure(of cases: [ConformanceCase], _ rule: ConformanceRule) async -> String? {
        for `case` in cases where `case`.rule == rule {
            do { try await `case`.run() } catch { return "\(`case`): \(error)" }
        }
        return nil
    }
}
