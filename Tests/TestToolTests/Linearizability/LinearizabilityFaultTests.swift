import HoldfastTesting
import Linearizability
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Faults in a history", .throttled) struct LinearizabilityFaultTests {
    static let all = LinearizabilityFault.writes + LinearizabilityFault.departures + LinearizabilityFault.leads

    @Test("the checker rejects each fault, and accepts the history without it", arguments: all)
    func rejected(_ fault: LinearizabilityFault) {
        guard case .violation(let violation) = fault.bad.report.verdict else {
            Issue.record("\(fault.name): \(fault.bad.report.verdict)")
            return
        }
        #expect(!violation.blocking.isEmpty)
        #expect(fault.mended.report.verdict == .linearizable)
    }

    @Test("there are many faults, each with a name of its own") func many() {
        #expect(Self.all.count >= 24 && Set(Self.all.map(\.name)).count == Self.all.count)
    }

    @Test(
        "an unanswered append is rejected if its writes are found at impossible positions",
        arguments: [
            ("a half of it is there", [1: 1], [1: 1, 2: 2]),
            ("its positions have a gap", [1: 1, 2: 3], [1: 1, 2: 2]),
            ("its positions are turned round", [1: 2, 2: 1], [1: 1, 2: 2]),
            ("it stands where it cannot", [1: 2, 2: 3], [1: 1, 2: 2]),
        ] as [(String, [UInt64: UInt64], [UInt64: UInt64])]
    )
    func found(_ name: String, _ bad: [UInt64: UInt64], _ mended: [UInt64: UInt64]) {
        let history = [LinearizabilityFault.silent(LinearizabilityFault.appending([1, 2]), at: 1)]
        func verdict(_ positions: [UInt64: UInt64]) -> LinearizabilityVerdict {
            let pairs = positions.map { (Simulation.identity($0.key), $0.value) }
            let found = UnknownAppends(found: ["eu": [WriteIdentity: UInt64](uniqueKeysWithValues: pairs)])
            return LinearizabilityChecker(QueueModel()).check(found.resolve(history)).verdict
        }
        #expect(verdict(mended) == .linearizable)
        guard case .violation = verdict(bad) else {
            Issue.record("\(name): \(verdict(bad))")
            return
        }
    }
}
