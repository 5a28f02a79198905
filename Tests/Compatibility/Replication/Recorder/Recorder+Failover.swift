import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

extension Recorder {
    /// Records failure detection, and the changes of primary that need no leases.
    func recordFailovers() async throws {
        try await emptyQueues()
        try await append(newWrites(2), to: "ap")
        try await run(.switchover("ap", ifEpoch: nil), refusedWith: .replayPending)
        try await run(.switchover("us", ifEpoch: nil), refusedWith: .illegalTransition)
        try await run(.switchover("eu", ifEpoch: 1), refusedWith: .staleEpoch)
        try await run(.markResync("eu"))
        try await run(.switchover("eu", ifEpoch: nil), refusedWith: .needsResync)
        let context = FailoverCommand.Context(
            ifEpoch: epoch,
            ifRegions: Self.regions,
            cause: LeadCause(by: "operator", reason: "drill")
        )
        try await run(.withContext(.replacePrimary("us", with: "ap", force: true, ifEpoch: epoch), context))
        try await emptyQueues()
        try await failBack()
        try await run(.markResync("eu"))
        try await run(.replacePrimary("us", with: "eu", force: false, ifEpoch: nil), refusedWith: .needsResync)
        try await run(.clearResync("eu"))
        try await run(.replacePrimary("us", with: "eu", force: false, ifEpoch: nil))
        try await failBack()
        try await suspect(["eu", "ap"])
        try await run(.demoteAndPromote("us", ifEpoch: nil), refusedWith: .noSecondaryAvailable)
        // The first heartbeat makes a region recovering, and the second healthy.
        for region in ["eu", "eu", "ap", "ap"] as [RegionID] { try await run(.heartbeat(region)) }
    }

    /// Records every step and kind of a pending change of primary.
    func recordLeases() async throws {
        var configuration = FailoverConfiguration(
            local: "us",
            regions: Self.regions,
            tiers: [["us", "eu"], ["ap"]],
            historyCapacity: 50,
            detectorPauseAfterMilliseconds: 90_000,
            automaticFailover: true
        )
        configuration.leaseMilliseconds = 3000
        try await run(.configure(configuration, limits: QueueLimits(entriesMax: 900), force: false, ifEpoch: epoch))
        try await run(.setLease(4000))
        try await suspect(["us"])
        let kinds: [Closing.Kind] = [
            .failover(to: nil, force: false), .failover(to: "ap", force: false), .failover(to: "ap", force: true),
        ]
        for kind in kinds { try await run(.closing(.withdraw(begin(.failover(of: "us", kind, ifEpoch: epoch))))) }
        try await run(.closing(.finish(begin(.failover(of: "us", .automaticFailover, ifEpoch: nil)))))
        try await readmit("us")
        try await run(.setLease(nil))
        let number = try await begin(.handover(to: "us", withinMilliseconds: 8000, ifEpoch: epoch))
        for stage in [Closing.Stage.waiting, .asking, .confirmed] {
            try await run(.closing(.advance(number, to: stage)))
        }
        try await run(.closing(.finish(number)))
    }

    /// Records a lease without a configured duration, the detector's choice, and the late writes of a former primary.
    func recordDefaultLeases() async throws {
        try await run(.recordKeeper("us"))
        let number = try await begin(.handover(to: "eu", withinMilliseconds: 8000, ifEpoch: epoch))
        try await run(.recordKeeper("us"))
        try await run(.closing(.finish(number)), refusedWith: .illegalTransition)
        try await run(.recordOutbox("us"))
        try await suspect(["us"])
        try await append(newWrites(2), to: "ap")
        try await run(.closing(.promote(begin(.failover(of: "us", .automaticFailover, ifEpoch: nil)), "ap")))
        for command in [FailoverCommand.response("us"), .response("ap"), .heartbeat("eu")] { try await run(command) }
        for commutes in [true, false] {
            var writes = newWrites(3)
            for index in writes.indices { writes[index].clock = index == 1 ? [7] : [] }
            let sender = OutboxSender("us", commutes: commutes, isTable: commutes)
            try await run(.appendFromOutbox(["eu", "ap"], frames(writes), sender))
        }
        try await run(.dropDead("us", .all, below: .max))
        try await emptyQueues()
        // The primary was promoted with a backlog, so it counts as having a keeper.
        try await readmit("us")
        try await run(.closing(.finish(begin(.handover(to: "us", withinMilliseconds: 8000, ifEpoch: epoch)))))
    }

    private func begin(_ step: FailoverCommand.PendingChangeStep) async throws -> UInt64 {
        try await run(.closing(step)).processed.count
    }

    private func suspect(_ silent: [RegionID]) async throws {
        now = now.advanced(by: 20_000)
        try await run(.observe(Self.regions.map { .init($0, milliseconds: silent.contains($0) ? 19_000 : 5) }))
    }
}
