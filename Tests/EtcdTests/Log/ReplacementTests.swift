#if Etcd
import EtcdLog
import TestSupport
import RaftApply
import ReplayStore
import Testing

@Suite("Members of etcd that are replaced", .timeout(minutes: 10), .withServers, .integration(needs: "etcd"))
struct ReplacementTests {
    @Test("a log that knows only the first members finds those that have replaced them, and misses no entry")
    func all() async throws {
        let cluster = try await EtcdCluster(.init(members: 3))
        let log = try cluster.log()
        let (seen, isOver) = (Watched(0), Watched(false))
        let reading = Task {
            var entries: [[UInt8]] = []
            for try await delivery in log.entries(after: 0) {
                guard case .entries(let new) = delivery else { throw Unexpected(what: "\(delivery)") }
                entries += new.map(\.command)
                seen.change { [count = entries.count] in $0 = count }
                if entries.last == [0] { break }
            }
            return entries
        }
        let proposing = Task {
            var sequence: UInt64 = 0
            while !isOver.value {
                sequence += 1
                let id = ProposalID(1, sequence)
                _ = try await log.propose(command(id), as: id)
            }
            return sequence
        }
        await seen.wait { $0 > 0 }
        for _ in 0..<3 {
            // The first is always the oldest.
            try await cluster.replace(0)
            let now = seen.value
            await seen.wait { $0 > now }
        }
        isOver.change { $0 = true }
        let count = try await proposing.value
        _ = try await log.propose([0], as: ProposalID(2, 1))
        #expect(try await reading.value == (1...count).map { command(ProposalID(1, $0)) } + [[0]])
        await log.close()
    }

    @Test("a log never uses another cluster that listens where a member says that it is")
    func stranger() async throws {
        let stranger = try await EtcdCluster()
        var options = EtcdCluster.Options()
        options.arguments = ["--advertise-client-urls", "http://\(stranger.endpoints[0])"]
        let cluster = try await EtcdCluster(options)
        let log = try cluster.log { $0.callTimeout = .seconds(2) }
        let index = try await log.propose([1], as: ProposalID(1, 1))
        cluster.kill(0)
        #expect(await code { _ = try await log.propose([2], as: ProposalID(1, 2)) } != nil)
        try cluster.start(0)
        try await cluster.waitUntilHealthy()
        #expect(try await log.all().first == LogEntry(index: index, command: [1]))
        #expect(try await stranger.control(["get", "--prefix", "holdfast/", "--keys-only"]).isEmpty)
        await log.close()
    }
}
#endif
