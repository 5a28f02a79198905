import Holdfast
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import TestSupport
import Testing

@Suite("Heartbeats of a replicated controller", .throttled) struct ReplicatedDetectionTests {
    private static func configuration(_ suspectAfter: Int64, automatic: Bool = false) -> FailoverConfiguration {
        FailoverConfiguration(
            local: "us",
            regions: Replicas.regions,
            suspectAfterMilliseconds: suspectAfter,
            automaticFailover: automatic
        )
    }

    /// Waits until the log has brought the controller into a state that meets a condition.
    private static func wait(_ controller: ReplicatedController, _ holds: (FailoverMachine) -> Bool) async throws {
        while true {
            let index = try await controller.replica.wait(for: .linearizable)
            if let machine = controller.replica.stateMachine.machine, holds(machine) { return }
            try await controller.replica.wait(for: .index(index + 1))
        }
    }

    @Test("heartbeats that change nothing are not proposed one by one") func gathered() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Self.configuration(3_600_000))
        let before = replicas.log.entries.count
        for _ in 0..<2000 { #expect(try await controller.heartbeat("eu") == []) }
        // The log gets collected heartbeats from time to time, and only a few entries of the detector.
        #expect(replicas.log.entries.count < before + 20)
        await #expect(throws: HoldfastError.self) { try await controller.heartbeat("mars") }
        await replicas.stopAll()
    }

    @Test("a replica that cannot reach the log refuses heartbeats", .timeout(minutes: 5))
    func unheard() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Self.configuration(4000))
        func refusal() async throws -> HoldfastError? {
            do {
                _ = try await controller.heartbeat("us")
                return nil
            } catch {
                return error
            }
        }
        // On a busy machine, even a log that can be reached may get no report for a while.
        try await until { try await refusal() == nil }
        replicas.log.isReachable = false
        try await until { try await refusal() != nil }
        #expect(try await refusal()?.code == .logUnavailable)
        replicas.log.isReachable = true
        try await until { try await refusal() == nil }
        await replicas.stopAll()
    }

    @Test("a region without heartbeats becomes suspect, and one heartbeat brings it back")
    func suspected() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[1])
        try await controller.configure(Self.configuration(1500))
        try await Self.wait(controller) { (try? $0.state(of: "eu")) == .suspect }
        #expect(try await controller.heartbeat("eu").map(\.kind) == [.recovering])
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("with automatic failover, another region replaces a primary without heartbeats")
    func replaced() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[2])
        try await controller.configure(Self.configuration(1500, automatic: true))
        // The heartbeats of the others may reach the leading member or another one.
        let beating = Task {
            while !Task.isCancelled {
                for region in ["eu", "ap"] as [RegionID] { _ = try? await controller.heartbeat(region) }
                await Task.yield()
            }
        }
        try await Self.wait(controller) { $0.epoch > 1 }
        beating.cancel()
        // On a slow machine, the regions that send heartbeats may be suspected later, too.
        let machine = try await controller.machine()
        #expect(machine.epoch >= 2 && machine.actingPrimary != "us")
        #expect(try machine.role(of: "us") == .demotedPrimary)
        await replicas.stopAll()
    }
}
