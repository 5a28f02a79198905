import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("When members compare their states", .throttled) struct DigestComparisonTests {
    /// Three members, of which the first leads.
    private func cluster() async throws -> HostedPlugs {
        let cluster = try await HostedPlugs(count: 3)
        try await until { cluster[0].replica.isLeading }
        return cluster
    }

    @Test("a member that has missed a call stops after a restart or an election", arguments: [false, true])
    func missedCall(isElected: Bool) async throws {
        let cluster = try await cluster()
        try cluster.commit("missed", skipping: [2])
        if isElected {
            cluster.leader.withLock { $0 = 2 }
        } else {
            await cluster.stop(2)
            try await cluster.start(2)
        }
        try await until { cluster.failure(of: 2) != nil }
        #expect(cluster.failure(of: 2)?.code == .digestMismatch && cluster.failure(of: 2)?.field == nil)
        // No other reason for a comparison has come up yet.
        #expect(cluster[2].replica.stateMachine.applied.index < ReplicationLimits.digestInterval)
        #expect(cluster.failure(of: 0) == nil && cluster.failure(of: 1) == nil)
        await cluster.end()
    }

    @Test("any member asks within a minute of a change, and none while the cluster is idle", arguments: [false, true])
    func schedule(isLeading: Bool) async throws {
        let cluster = try await HostedPlugs(count: 1)
        let controller = ReplicatedController(cluster[0])
        let situation = DigestSchedule.Situation(storeName: "store-1", leaderships: 0)
        func delay(_ state: ReplicaHolder.Published) -> Int64? {
            var schedule = DigestSchedule()
            schedule.compared = situation
            return (0..<600).first { schedule.isDue(state, in: situation, isLeading: isLeading, now: 1000 * $0) }
        }
        try await controller.checkDigest()
        _ = try await controller.commit(.observe([]))
        #expect(delay(cluster[0].replica.stateMachine.holder.published) == nil)
        // The comparison after the election may cover the first write.
        var state = cluster[0].replica.stateMachine.holder.published
        for _ in 0..<5 where !state.hasChangedSinceDigest {
            try cluster.commit("change")
            try cluster[0].sync()
            state = cluster[0].replica.stateMachine.holder.published
        }
        #expect((1..<55).contains(delay(state) ?? 0))
        await cluster.end()
    }

    @Test("two different states stop nobody while a third member may still report") func earlyVote() async throws {
        let directory = try TemporaryDirectory()
        let plug = try await Plugs.open(directory.path, "m0")
        let reports = ["m0", "m1"].map { MemberReport(member: $0, syncedIndex: 9, digestIndex: 9, digest: $0, at: 0) }
        func waits(knowing count: Int, minutes: Int64, isRestart: Bool = true) -> Bool {
            plug.replica.mayLackMembers(knowing: count, after: 60_000 * minutes, isRestart: isRestart)
        }
        #expect(waits(knowing: 2, minutes: 9) && waits(knowing: 3, minutes: 0))
        #expect(!waits(knowing: 2, minutes: 10) && !waits(knowing: 3, minutes: 1))
        #expect(!waits(knowing: 2, minutes: 1, isRestart: false))
        try plug.replica.compareDigests([9: "m0"], reports, mayLackMembers: true)
        #expect(throws: HoldfastError.self) {
            try plug.replica.compareDigests([9: "m0"], reports, mayLackMembers: false)
        }
        await plug.close()
    }

    @Test("without a majority, the member that the operator chooses continues as the error advises") func noMajority()
        async throws
    {
        let cluster = try await cluster()
        for member in 0..<3 { try cluster.commit("\(member)", skipping: [0, 1, 2].filter { $0 != member }) }
        try await ReplicatedController(cluster[0]).checkDigest()
        try await until { (0..<3).allSatisfy { cluster.failure(of: $0) != nil } }
        await cluster.end()
        let refusal = await #expect(throws: HoldfastError.self) { try await cluster.open(0) }
        for advice in ["DIVERGED", "Recover from a lost quorum", "resynchronise every region"] {
            #expect(refusal?.message.contains(advice) == true)
        }
        #expect(refusal?.message.contains("holdfast-node") == false)

        try FileManager.default.removeItem(atPath: cluster.path(0) + "/DIVERGED")
        try await cluster.open(0)
        // The engine has replayed the last reports of the others, which must not count as votes any more.
        let reports = try await cluster[0].replica.engine.members()
        #expect(reports.count == 3 && reports.allSatisfy { $0.digestIndex == 0 })
        cluster.connect(0)
        #expect(try await cluster.writes.map(\.keyText) == ["0"])
        await cluster.end()
    }
}
