#if Etcd
import EtcdLog
import Holdfast
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import TestSupport
import Testing

@Suite("A replica on an etcd with little space", .timeout(minutes: 10), .withServers, .integration(needs: "etcd"))
struct QuotaTests {
    private static let quota = 16 << 20

    private static func writes(_ sequences: Range<UInt64>, _ bytes: Int) -> [OutstandingWrite] {
        sequences.map { sequence in
            OutstandingWrite(
                origin: "us",
                incarnation: 1,
                sequence: sequence,
                key: Array("k".utf8),
                value: Array(repeating: UInt8(truncatingIfNeeded: sequence), count: bytes)
            )
        }
    }

    @Test("etcd's limit on the size of a request is named as such", arguments: [200 << 10, 1 << 20])
    func requestLimit(bytes: Int) async throws {
        var etcd = EtcdCluster.Options()
        etcd.arguments = ["--max-request-bytes", "100000"]
        let cluster = try await EtcdCluster(etcd)
        let log = try cluster.log()
        let error = await #expect(throws: HoldfastError.self) {
            try await log.propose(Array(repeating: 0, count: bytes), as: ProposalID(1, 1))
        }
        let message = try #require(error).message
        #expect(error?.code == .logUnavailable && message.contains("--max-request-bytes"), "\(message)")
        #expect(!message.contains("not responding"))
        await log.close()
        withExtendedLifetime(cluster) {}
    }

    @Test("history is compacted on a schedule that outlives the process, and the entries stay") func history()
        async throws
    {
        let cluster = try await EtcdCluster()
        var indices: [UInt64] = []
        for (now, isCompacted) in [(0, false), (59, false), (60, true)] as [(Int64, Bool)] {
            let log = try cluster.log()
            indices.append(try await log.propose([1], as: ProposalID(1, UInt64(now + 1))))
            try await log.discardHistory(at: now, olderThan: 60)
            let first = try? await cluster.control(["get", "holdfast/head", "--rev", "\(indices[0])"])
            #expect((first == nil) == isCompacted, "at \(now)")
            #expect(try await log.all().map(\.index) == indices)
            await log.close()
        }
        withExtendedLifetime(cluster) {}
    }

    @Test("a replica trims its log, so that several times the quota fits, and repeats no command afterwards")
    func beyondTheQuota() async throws {
        var etcd = EtcdCluster.Options()
        etcd.quotaBytes = Self.quota
        let cluster = try await EtcdCluster(etcd)
        let log = try cluster.log()
        let directory = try TemporaryDirectory()
        let machine = try await FailoverStateMachine.open(
            at: directory.appending("r1"),
            cluster: try await log.identity().cluster,
            options: .small
        )
        var options = EtcdReplicaTests.options("r1")
        options.logRetainedEntries = 8
        let replica = Replica(machine, log, options: options)
        let run = Task { try? await replica.run() }
        let controller = ReplicatedController(replica, compressionLevel: 0)
        try await controller.configure(
            FailoverConfiguration(local: "us", regions: ["us", "eu"], suspectAfterMilliseconds: 3_600_000)
        )
        let session = try await replica.openSession()
        let id = ProposalID(session: session, sequence: 1)
        let command = ReplicatedController.command(
            appending: Self.writes(1..<2, 64),
            to: ["eu"],
            ifEpoch: nil,
            now: machine.time,
            level: 0
        )
        let first = try await replica.propose(command, as: id, respondedBelow: 1)

        var (proposed, next) = (0, 2 as UInt64)
        var earlierIndex = first.index
        while proposed < Rounds.count(3, thorough: 5) * Self.quota {
            let receipt = try await controller.append(Self.writes(next..<(next + 15), 4 << 10), to: "eu")
            next += 15
            proposed += 15 * 4 << 10
            // Acknowledge, so that the replica's own store stays small.
            if next % 64 == 0 { try await controller.acknowledge("eu", through: receipt.through) }
            // A fast machine would fill this small quota within a few maintenance rounds, so stay at most 4 MiB ahead.
            guard proposed.isMultiple(of: 32 * 15 * 4 << 10) else { continue }
            try await until {
                guard case .compacted(let through)? = try await log.delivery(after: 0) else { return false }
                return through >= earlierIndex
            }
            earlierIndex = machine.applied.index
        }
        #expect(try await !cluster.control(["alarm", "list"]).contains("NOSPACE"))
        guard case .compacted(let through)? = try await log.delivery(after: 0), through >= first.index else {
            Issue.record("the log still has the first command")
            return
        }

        let accepted = try await controller.statistics().first { $0.region == "eu" }?.accepted
        #expect(accepted == next - 1)
        let again = try await replica.propose(command, as: id, respondedBelow: 1)
        #expect(again.outcome == first.outcome)
        #expect(again.index > first.index)
        // This proposal says that its caller knows the outcome of the first one.
        _ = try await replica.propose(
            .heartbeat("eu"),
            as: ProposalID(session: session, sequence: 2),
            respondedBelow: 2
        )
        #expect(await code { _ = try await replica.propose(command, as: id, respondedBelow: 2) } == .sessionExpired)
        #expect(try await controller.statistics().first { $0.region == "eu" }?.accepted == accepted)
        run.cancel()
        _ = await run.value
        await machine.close()
        await log.close()
    }
}
#endif
