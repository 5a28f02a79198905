import Holdfast
import HoldfastPlatform
import RaftApply
import TestSupport
import Testing

@Suite("The session that a plug needs before it admits a write", .throttled) struct FirstSessionTests {
    private static let noLeader = HoldfastError(code: .logUnavailable, message: "there is no leader")

    private func refusal(_ plug: RaftPlug) -> HoldfastError.Code? {
        do throws(HoldfastError) { try plug.checkAppend([.put("k", "v")], to: ["eu"]) } catch { return error.code }
        return nil
    }

    /// Commits a write as soon as the first member's check allows it, and stops the cluster.
    private func writeAtOnce(in cluster: HostedPlugs) async throws -> WriteIdentity {
        var time: Timestamp?
        try await until {
            time = try? cluster[0].checkAppend([.put("k", "v")], to: ["eu"])
            return time != nil
        }
        try cluster.commit("k", time: time)
        let identity = try #require(try await cluster.writes.last).identity
        await cluster.end()
        return identity
    }

    @Test("a write that passes the check has a new identity after all volumes were restored") func restored()
        async throws
    {
        let backup = try await HostedPlugs(count: 1)
        try await until { backup[0].replica.isLeading }
        var identities = [try await writeAtOnce(in: backup)]
        for _ in 0..<3 {
            let restored = try await backup.clone()
            try await restored.open(0)
            #expect(refusal(restored[0]) == .logUnavailable)
            // The engine has no leader at first. Then it commits only the notes, which begin with 0, for a while.
            let proposals = Lock((all: 0, commands: 0))
            restored.connect(0) { entry in
                try proposals.withLock { proposals in
                    proposals.all += 1
                    if entry.first != 0 { proposals.commands += 1 }
                    if proposals.all < 5 || entry.first != 0 && proposals.commands < 3 { throw Self.noLeader }
                }
            }
            identities.append(try await writeAtOnce(in: restored))
        }
        #expect(Set(identities).count == 4)
    }

    @Test("a follower admits writes without a request, and still does when the log is gone") func follower()
        async throws
    {
        let cluster = try await HostedPlugs(count: 2)
        try await until { refusal(cluster[1]) == nil }
        cluster.connect(1) { _ in throw Self.noLeader }
        #expect(refusal(cluster[1]) == nil)
        await cluster.end()
    }

    @Test("a restarted member admits writes after a linearizable read", arguments: [false, true])
    func read(hasReadIndex: Bool) async throws {
        let cluster = try await HostedPlugs(count: 2)
        await cluster.stop(1)
        try await cluster.open(1)
        cluster.connect(1, hasReadIndex: hasReadIndex)
        _ = try await ReplicatedController(cluster[1]).machine()
        #expect(refusal(cluster[1]) == nil)
        await cluster.end()
    }

    @Test("if the engine forwards no proposals, a follower can read, and admits writes once it leads")
    func notForwarded() async throws {
        let cluster = try await HostedPlugs(count: 1)
        try await cluster.open(1)
        cluster.connect(1, hasReadIndex: true) { _ in if cluster.leader.withLock({ $0 }) != 1 { throw Self.noLeader } }
        _ = try await ReplicatedController(cluster[1]).machine()
        #expect(refusal(cluster[1]) == .logUnavailable)
        cluster.leader.withLock { $0 = 1 }
        try await until { refusal(cluster[1]) == nil }
        await cluster.end()
    }
}
