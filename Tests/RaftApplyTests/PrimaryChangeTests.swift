import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("The record of changes of the primary", .throttled) struct PrimaryChangeTests {
    enum Change: CaseIterable {
        case failover, namedFailover, switchover, client, replay, automatic, abandoned

        var expected: (reason: FailoverReason, caller: String) {
            switch self {
            case .failover, .namedFailover: (.demanded, "a call")
            case .switchover: (.switchover, "a call")
            case .client: (.demanded, "a test, because: why not")
            case .replay: (.demanded, "the write-ahead log")
            case .automatic: (.automatic, "the failure detector")
            case .abandoned: (.demanded, "the failure detector")
            }
        }

        var configuration: FailoverConfiguration {
            var configuration = Replicas.configuration
            if self == .abandoned { configuration.leaseMilliseconds = 100 }
            if self == .automatic {
                (configuration.suspectAfterMilliseconds, configuration.automaticFailover) = (400, true)
            }
            return configuration
        }
    }

    /// Makes the change, and checks its log line and the counters; `detect` runs the failure detector once.
    private func check(_ change: Change, _ target: any ControlTarget, _ log: LogLines, detect: () async throws -> Void)
        async throws
    {
        let failover = FailoverCommand.demoteAndPromote("us", ifEpoch: nil)
        switch change {
        case .failover: _ = try await LeadChange(target).run(failover)
        case .namedFailover:
            _ = try await LeadChange(target).run(.failover(of: "us", to: "eu", force: false, ifEpoch: nil))
        case .switchover: _ = try await LeadChange(target).run(.switchover("eu", ifEpoch: nil))
        case .client: _ = try await LeadChange(target, cause: LeadCause(by: "a test", reason: "why not")).run(failover)
        case .replay: try await target.commit(failover, by: .replay)
        case .abandoned:
            let step = FailoverCommand.PendingChangeStep.failover(
                of: "us",
                .failover(to: nil, force: false),
                ifEpoch: nil
            )
            try await target.commit(.closing(step), by: .call)
        case .automatic: break
        }
        func lines() -> [LogLines.Line] { log.all.filter { $0.metadata["holdfast.replaced"] == "us" } }
        try await until {
            for region: RegionID in ["eu", "ap"] { _ = try await target.perform(.heartbeat(region), adding: []) }
            try await detect()
            return !lines().isEmpty || change != .automatic && change != .abandoned
        }
        #expect(lines().map { $0.metadata["holdfast.caller"] } == [change.expected.caller])
        #expect(FailoverReason.allCases.filter { target.primaryChanges.count($0) > 0 } == [change.expected.reason])
    }

    @Test("a local controller logs and counts each kind once", arguments: Rounds.quarter(Change.allCases))
    func local(change: Change) async throws {
        let (directory, log) = (try TemporaryDirectory(), LogLines())
        var options = StoreOptions.testing()
        options.logger = log.logger
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: change.configuration,
            options: options
        )
        try await check(change, LocalQueues(controller), log) { try await controller.tick() }
        await controller.close()
        withExtendedLifetime(directory) {}
    }

    @Test("a replicated controller does the same", arguments: Rounds.quarter(Change.allCases))
    func replicated(change: Change) async throws {
        let (replicas, log) = (try await Replicas(MemoryLog(), count: 0), LogLines())
        let controller = ReplicatedController(try await replicas.start("r0") { $0.logger = log.logger })
        try await controller.configure(change.configuration)
        try await check(change, controller.target, log) {}
        await replicas.stopAll()
    }
}
