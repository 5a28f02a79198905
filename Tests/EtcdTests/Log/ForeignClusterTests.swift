#if Etcd
import HoldfastPlatform
import RaftApply
import ReplayStore
import TestSupport
import Testing

@testable import EtcdLog

@Suite("An endpoint that leads to another etcd cluster", .withServers, .integration(needs: "etcd"))
struct ForeignClusterTests {
    private let own: EtcdCluster
    private let foreign: EtcdCluster
    private let identity: [UInt8]

    init() async throws {
        own = try await EtcdCluster()
        foreign = try await EtcdCluster()
        let log = try own.log()
        identity = try await log.identity().cluster
        await log.close()
    }

    private func expectUnused() async throws {
        #expect(try await foreign.control(["get", "--prefix", "holdfast/", "--keys-only"]).isEmpty)
    }

    @Test("a new replica finds the log, although its first endpoint is an empty cluster") func newReplica() async throws
    {
        let log = try own.log(endpoints: foreign.endpoints + own.endpoints)
        #expect(try await log.identity().cluster == identity)
        try await expectUnused()
        await log.close()
    }

    @Test("a replica waits while its own cluster is down, also at its start", arguments: [false, true])
    func outage(isStarting: Bool) async throws {
        let log = try own.log(endpoints: own.endpoints + foreign.endpoints) { $0.callTimeout = .seconds(2) }
        if isStarting { log.expect(identity) } else { _ = try await log.identity() }
        own.kill(0)
        let error = await #expect(throws: HoldfastError.self) { try await log.identity() }
        #expect(error?.code == .logUnavailable && error?.message.contains("another etcd cluster") == true)
        #expect(await code { _ = try await log.propose([1], as: ProposalID(1, 1)) } != nil)
        try own.start(0)
        try await own.waitUntilHealthy()
        try await until { (try? await log.identity().cluster) == identity }
        try await expectUnused()
        await log.close()
    }

    @Test("the probes report it, and never count it as a faster member") func probes() async throws {
        let log = try own.log(endpoints: own.endpoints + foreign.endpoints)
        _ = try await log.identity()
        let members = log.cluster.configured
        for _ in 0..<5 {
            log.latencies.withLock { $0.add(.seconds(60), of: members[0].endpoint) }
            await log.probe(members[1])
        }
        #expect(log.fasterMember(than: members[0]) == nil)
        #expect(log.memberHealth[1].outage?.cause?.contains("another etcd cluster") == true)
        await log.close()
    }

    @Test("if all endpoints lead to other clusters, the replica learns that its log is gone") func allForeign()
        async throws
    {
        let log = try own.log(endpoints: foreign.endpoints + foreign.endpoints)
        log.expect(identity)
        #expect(try await log.identity().cluster != identity)
        await log.close()
    }
}
#endif
