#if Etcd
import EtcdLog
import TestSupport
import RaftApply
import ReplayStore
import Testing

@Suite("etcd behind a proxy, and in another version", .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct ProxyTests {
    /// Proposes, reads, leads, reports and trims, as replicas do.
    private func use(_ log: EtcdLog) async throws {
        var reading = Reading(log, after: 0)
        for sequence in 1...20 as ClosedRange<UInt64> {
            let id = ProposalID(1, sequence)
            let index = try await log.propose(command(id), as: id)
            #expect(try await reading.next() == .entries([LogEntry(index: index, command: command(id))]))
        }
        try await log.lead(as: "a") { leadership in
            _ = try await log.propose([1], as: ProposalID(2, 1), while: leadership)
        }
        let report = MemberReport(member: "a", syncedIndex: 1)
        try await log.report(report)
        #expect(try await log.members() == [report])
        let barrier = try await log.barrier()
        try await log.trim(through: barrier)
        #expect(try await log.delivery(after: 0) == .compacted(through: barrier))
        await log.close()
    }

    @Test("the log works through a proxy", arguments: EtcdProxy.Kind.allCases)
    func proxy(kind: EtcdProxy.Kind) async throws {
        let cluster = try await EtcdCluster(.init(members: 3))
        let proxy = try EtcdProxy(kind, to: cluster)
        try await use(try cluster.log(endpoints: [proxy.endpoint]))
    }

    /// nginx ends each connection in an orderly way after 1,000 calls.
    @Test("more than 1,000 calls through a proxy succeed", arguments: EtcdProxy.Kind.allCases)
    func manyCalls(kind: EtcdProxy.Kind) async throws {
        let cluster = try await EtcdCluster()
        let proxy = try EtcdProxy(kind, to: cluster)
        let log = try cluster.log(endpoints: [proxy.endpoint])
        let calls = Rounds.count(40, thorough: 100)
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 0..<30 { group.addTask { for _ in 0..<calls { _ = try await log.barrier() } } }
            try await group.waitForAll()
        }
        await log.close()
    }

    @Test("a reader catches up through etcd's proxy, although the missed entries do not fit in one response")
    func oversizedBacklog() async throws {
        let cluster = try await EtcdCluster()
        let proxy = try EtcdProxy(.etcd, to: cluster)
        let log = try cluster.log(endpoints: [proxy.endpoint]) {
            // A busy machine needs longer than the default for a page of these entries.
            $0.attemptTimeout = .seconds(60)
            $0.callTimeout = .seconds(60)
        }
        let large = [UInt8](repeating: 7, count: ReplicationLimits.commandBytesMax)
        var indices: [UInt64] = []
        for sequence in 1...65 as ClosedRange<UInt64> {
            indices.append(try await log.propose(large, as: ProposalID(1, sequence)))
        }
        #expect(try await log.all().map(\.index) == indices)
        await log.close()
    }

    @Test("the log works on etcd 3.5")
    func newerVersion() async throws {
        var options = EtcdCluster.Options(members: 3)
        options.program = try EtcdCluster.newerProgram()
        let cluster = try await EtcdCluster(options)
        try await use(try cluster.log())
    }
}
#endif
