#if Etcd
import EtcdLog
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import TestSupport
import Testing

/// One cluster for all cases of a suite, which ends with the suite; each case has a prefix, and so a log, of its own.
///
/// This trait must follow `.withServers`, which provides the suite's `ProcessOwner`.
private struct OneCluster: SuiteTrait, TestScoping {
    @TaskLocal private static var cluster: EtcdCluster?
    private static let number = Lock(0)

    @concurrent func provideScope(
        for test: Test,
        testCase: Test.Case?,
        performing function: @Sendable @concurrent () async throws -> Void
    ) async throws {
        try await Self.$cluster.withValue(try await EtcdCluster()) { try await function() }
    }

    static func freshLog() throws -> @Sendable () async throws -> any ReplicatedLog {
        let cluster = try #require(cluster)
        let number = number.withLock { number in
            number += 1
            return number
        }
        return { try cluster.log(prefix: "case-\(number)/") }
    }
}

@Suite("The log on etcd", .serialized, .withServers, OneCluster(), .integration(needs: "etcd"))
struct EtcdConformanceTests {
    static let conformance = ReplicatedLogConformance { try OneCluster.freshLog() }

    @Test("the log on etcd meets the contract of a replicated log", arguments: conformance.cases)
    func conforms(case: ConformanceCase) async throws { try await `case`.run() }
}
#endif  // Etcd
