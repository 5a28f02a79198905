import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("Leases on replicas", .timeout(minutes: 20), .throttled) struct ReplicaLeaseTests {
    @Test("each command of version 3 is the same behind the log") func encoded() throws {
        var leased = Replicas.configuration
        leased.leaseMilliseconds = 7
        let kinds: [Closing.Kind] = [
            .failover(to: nil, force: false), .failover(to: "b", force: false), .failover(to: "b", force: true),
            .automaticFailover,
        ]
        let steps: [FailoverCommand.PendingChangeStep] =
            [
                .handover(to: "a", withinMilliseconds: 1, ifEpoch: 2), .advance(3, to: .confirmed), .finish(4),
                .withdraw(5),
            ]
            + kinds.map { .failover(of: "a", $0, ifEpoch: 6) }
        let commands: [FailoverCommand] = [
            .configure(leased, limits: nil, force: true, ifEpoch: 1), .setLease(8), .setLease(nil), .dropExcess("a"),
            .take("a", through: FailoverCommand.QueuePlace(queue: 1, position: 2)),
        ]
        for command in commands + steps.map(FailoverCommand.closing) {
            #expect(try FailoverCommand.decode(kind: command.kind, command.encoded()) == command)
            // A replica of 0.1.0 must stop at these commands, instead of reading them as older ones.
            #expect(command.kind > FailoverCommand.setAttempts("a", at: .init(queue: 1, position: 1), 1).kind)
        }
    }

    @Test("a closing on one replica ends the leases of all, and each replica ends with the same state") func closing()
        async throws
    {
        let replicas = try await Replicas(MemoryLog())
        let controllers = replicas.replicas.map { ReplicatedController($0) }
        var configuration = Replicas.configuration
        configuration.leaseMilliseconds = 3_600_000
        try await controllers[0].configure(configuration)
        let request = LeaseRequest(region: "us", process: 1)
        _ = try await controllers[2].machine()
        #expect(try await controllers[2].lease(request).validMilliseconds == 3_600_000)
        let failover = Task { try await controllers[0].demoteAndPromote("us") }
        try await until { controllers[0].replica.stateMachine.machine?.leases.closing != nil }
        #expect(try await controllers[2].lease(request).validMilliseconds == 0)
        await replicas.stop("r1")
        let restarted = ReplicatedController(try await replicas.start("r1"))
        #expect(try await restarted.demoteAndPromote("us", primaryIsOff: 1).promoted == "eu")
        #expect(try await failover.value.epoch == 2)
        for controller in [controllers[0], controllers[2]] {
            #expect(try await controller.machine().leases == restarted.machine().leases)
        }
        await replicas.stopAll()
    }

    @Test("the old primary confirms a handover on another replica than its driver's") func handover() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controllers = replicas.replicas.map { ReplicatedController($0) }
        var configuration = Replicas.configuration
        configuration.leaseMilliseconds = 40
        try await controllers[0].configure(configuration)
        try await controllers[0].append([Replicas.write(1)], to: "eu")
        let keeper = LeadKeeper(controllers[1], region: "us") {
            try await controllers[2].acknowledge("eu", through: 1).remaining == 0
        }
        let running = Task { try await keeper.run() }
        var leads = controllers[2].leads.makeAsyncIterator()
        #expect(await leads.next() == Lead(region: "us", epoch: 1))
        // On a slow machine, the write can be too old for the handover to begin.
        let promotion = try await controllers[0].switchover(to: "eu", withinMilliseconds: 600_000) { progress in
            if progress.stage == .catchingUp { Task { try await controllers[0].acknowledge("eu", through: 1) } }
        }
        #expect(promotion.pending.entries == 0 && promotion.closedMilliseconds ?? 0 >= 50)
        #expect(await leads.next() == Lead(region: "eu", epoch: 2))
        running.cancel()
        try await running.value
        await replicas.stopAll()
    }
}
