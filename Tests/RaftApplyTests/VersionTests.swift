import Holdfast
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("The version that decides what commands mean", .throttled) struct VersionTests {
    private func write(_ sequence: UInt64, incarnation: UInt64 = 1, _ value: String = "v") -> OutstandingWrite {
        OutstandingWrite(origin: "us", incarnation: incarnation, sequence: sequence, key: "k", value: value)
    }

    private func error(_ body: () async throws -> some Any) async -> HoldfastError? {
        do {
            _ = try await body()
            return nil
        } catch {
            return error as? HoldfastError
        }
    }

    /// Completes an upgrade as soon as each member has reported in time.
    private func raise(_ controller: ReplicatedController) async throws {
        while let error = await error({ try await controller.raiseVersion() }) {
            guard error.code == .illegalTransition else { throw error }
        }
    }

    @Test("before the upgrade is complete, a late acknowledgement spares a new queue", arguments: [true, false])
    func addedAgain(isLate: Bool) async throws {
        let replicas = try await Replicas(MemoryLog())
        let (controller, other) = (
            ReplicatedController(replicas.replicas[0]), ReplicatedController(replicas.replicas[1])
        )
        try await replicas.log.report(MemberReport(member: "older", syncedIndex: 0))
        try await controller.configure(Replicas.configuration)
        try await controller.append((1...5).map { write($0) }, to: "eu")
        if isLate { #expect(try await controller.head(of: "eu").count == 5) }
        // An empty queue leaves no record of its positions when it is removed.
        _ = try await other.drain("eu")
        var without = Replicas.configuration
        without.regions = ["us", "ap"]
        try await other.configure(without, force: true)
        try await other.configure(Replicas.configuration)
        #expect(try await other.append((6...12).map { write($0) }, to: "eu").positions == 1..<8)
        if isLate { #expect(await error { try await controller.acknowledge("eu", through: 5) }?.code == .staleToken) }
        // A timely client can read from one replica, and acknowledge on another.
        #expect(try await (isLate ? controller : other).head(of: "eu").count == 7)
        #expect(try await controller.acknowledge("eu", through: 5).acknowledged == 5)
        await replicas.stopAll()
    }

    @Test("the version decides on every replica how a repeated identity is treated") func repeated() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        // A member with an older program keeps the deployment at the older rules.
        try await replicas.log.report(MemberReport(member: "older", syncedIndex: 0))
        try await controller.configure(Replicas.configuration)
        // The queue remembers 16 incarnations. The first ones are forgotten, although their writes are still queued.
        for incarnation in 1...18 as ClosedRange<UInt64> {
            try await controller.append([5, 6].map { write($0, incarnation: incarnation) }, to: "eu")
        }
        #expect(try await controller.append([write(5, incarnation: 9, "other")], to: "eu").duplicates == [0])
        #expect(await error { try await controller.append([write(5)], to: "eu") }?.code == .identityBelowFloor)
        #expect(try await replicas.haveOneState)

        try await replicas.log.forget(member: "older")
        try await raise(controller)
        let other = ReplicatedController(replicas.replicas[1])
        let conflict = await error { try await other.append([write(5, incarnation: 9, "other")], to: "eu") }
        #expect(conflict?.code == .identityConflict && conflict?.count == 17 && conflict?.index == 0)
        #expect(conflict?.position == 17 && conflict?.epoch == nil)
        #expect(try await other.append([write(5), write(6)], to: "eu").duplicates == [0, 1])
        #expect(await error { try await other.append([write(4)], to: "eu") }?.code == .identityBelowFloor)
        // The version stays after a restart, and raising it again changes nothing.
        await replicas.stop("r2")
        let back = ReplicatedController(try await replicas.start("r2"))
        try await raise(back)
        #expect(await error { try await back.append([write(6, "other")], to: "eu") }?.code == .identityConflict)
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("a new deployment starts with the newest rules") func new() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controller = ReplicatedController(replicas.replicas[0])
        try await controller.configure(Replicas.configuration)
        try await controller.append([write(1)], to: "eu")
        #expect(await error { try await controller.append([write(1, "other")], to: "eu") }?.code == .identityConflict)
        #expect(try await controller.demoteAndPromote("us", to: "ap").promoted == "ap")
        // A change of the configuration does not raise the version of an existing deployment.
        let entries = replicas.log.entries.count
        try await controller.configure(Replicas.configuration)
        #expect(replicas.log.entries.count <= entries + 2)
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("an upgrade cannot be completed while a member is older or absent", .timeout(minutes: 10))
    func unready() async throws {
        let replicas = try await Replicas(MemoryLog(), count: 0)
        let (log, controller) = (replicas.log, ReplicatedController(try await replicas.start("r0")))
        // This member waits only a second for reports. On a busy machine, it can miss those of others too.
        let hasty = ReplicatedController(try await replicas.start("r1") { $0.proposalMilliseconds = 1000 })
        try await log.report(MemberReport(member: "older", syncedIndex: 0))
        try await controller.configure(Replicas.configuration)

        let absent = try #require(await error { try await hasty.raiseVersion() })
        #expect(absent.code == .illegalTransition && absent.message.contains(/there is no report from (r\d, )*older/))
        let reporting = Task {
            var report = MemberReport(member: "older", syncedIndex: 0)
            while !Task.isCancelled {
                report.at += 1
                try? await log.report(report)
                await Task.yield()
            }
        }
        #expect(await error { try await controller.raiseVersion() }?.message.contains("version runs on older") == true)
        // The same through a member that has not reported yet.
        let silent = try await replicas.start("r2") {
            ($0.proposalMilliseconds, $0.maintenanceMilliseconds) = (1000, 3_600_000)
        }
        try await until { try await log.members().contains(where: { $0.member == "r2" }) }
        try await log.forget(member: "r2")
        let unheard = try #require(await error { try await ReplicatedController(silent).raiseVersion() })
        #expect(unheard.message.contains(/there is no report from (\w+, )*r2/), "\(unheard)")
        await replicas.stop("r2")
        reporting.cancel()
        await reporting.value
        let named = await error { try await controller.demoteAndPromote("us", to: "ap") }
        #expect(named?.code == .illegalTransition && named?.message.contains("upgrade") == true)
        #expect(try await controller.machine().epoch == 1)

        try await log.forget(member: "older")
        try await raise(controller)
        #expect(try await controller.demoteAndPromote("us", to: "ap").promoted == "ap")
        await replicas.stopAll()
    }

    @Test("the version decides which region leads, and the plan names it", arguments: [2, 3] as [UInt32])
    func choice(version: UInt32) async throws {
        let directory = try TemporaryDirectory()
        let machine = try await FailoverStateMachine.open(at: directory.appending("r"), cluster: [1], options: .small)
        var index: UInt64 = 1
        func apply(_ kind: UInt8, _ payload: [UInt8], at milliseconds: Int64) async throws {
            let session = SessionID(index: index == 1 ? 0 : 1, nonce: 7)
            let envelope = CommandEnvelope(
                id: ProposalID(session: session, sequence: index - 1),
                respondedBelow: 1,
                now: Timestamp(milliseconds: milliseconds),
                elapsedMilliseconds: 30_000,
                kind: kind,
                payload: payload
            )
            _ = try await machine.apply([LogEntry(index: index, command: envelope.encoded())])
            index += 1
        }
        func apply(_ command: FailoverCommand, at milliseconds: Int64) async throws {
            try await apply(command.kind, command.encoded(), at: milliseconds)
        }
        try await apply(CommandEnvelope.openSession, [], at: 1000)
        try await apply(.raiseVersion(version), at: 1000)
        let regions: [RegionID] = ["us", "eu", "ap"]
        let configuration = FailoverConfiguration(local: "us", regions: regions)
        try await apply(.configure(configuration, limits: nil, force: false, ifEpoch: nil), at: 1000)
        let now = Timestamp(milliseconds: 1000)
        try await apply(
            ReplicatedController.command(appending: [write(1)], to: ["eu"], ifEpoch: nil, now: now, level: 1),
            at: 1000
        )
        _ = try await machine.sync()
        let plan = try Tool.run(["region", "plan", directory.appending("r"), "--format", "jsonl"]).output
        #expect(plan.contains(#""successor":"\#(version < 3 ? "eu" : "ap")""#), "\(plan)")
        try await apply(.demoteAndPromote("us", ifEpoch: 1), at: 30_000)
        #expect(machine.machine?.actingPrimary == (version < 3 ? "eu" : "ap"))
        await machine.close()
    }
}
