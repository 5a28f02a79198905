import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("The version that decides what commands mean", .throttled) struct VersionTests {
    private let time = ManualTime(wallMilliseconds: 1_800_000_000_000)
    private let versionMin = FailoverCommand.versionMin
    private let versionMax = FailoverCommand.versionMax

    /// Starts two replicas on a log in which an earlier release has created a deployment with a queued write.
    private func upgradedReplicas(from version: UInt32, beside older: UInt32? = nil) async throws -> Replicas {
        let replicas = try await Replicas(MemoryLog(), count: 0)
        let now = Timestamp(milliseconds: time.wallMilliseconds)
        func propose(_ kind: UInt8, _ payload: [UInt8], _ id: ProposalID) async throws -> UInt64 {
            let envelope = CommandEnvelope(id: id, respondedBelow: id.sequence, now: now, kind: kind, payload: payload)
            return try await replicas.log.propose(envelope.encoded(), as: id)
        }
        var id = ProposalID(session: SessionID(index: 0, nonce: 7), sequence: 0)
        id.session.index = try await propose(CommandEnvelope.openSession, [], id)
        let commands: [FailoverCommand] = [
            .raiseVersion(version), .configure(Replicas.configuration, limits: nil, force: false, ifEpoch: nil),
            ReplicatedController.command(appending: [Replicas.write(1)], to: ["eu"], ifEpoch: nil, now: now, level: 1),
        ]
        for command in commands {
            id.sequence += 1
            _ = try await propose(command.kind, command.encoded(), id)
        }
        if let older { try await report(older, to: replicas.log) }
        for name in ["r0", "r1"] { try await replicas.start(name, time: time).wait(for: .linearizable) }
        return replicas
    }

    private func report(_ version: UInt32, to log: MemoryLog) async throws {
        var report = MemberReport(member: "older", syncedIndex: 0, at: time.wallMilliseconds)
        report.version = version
        try await log.report(report)
    }

    /// Lets the replicas' time pass until a condition holds.
    private func advance(until condition: () async throws -> Bool) async throws {
        try await until {
            time.advance(milliseconds: 100)
            return try await condition()
        }
    }

    /// Lets the time pass until both replicas have listened for the others, and then as long again.
    private func listen(_ replicas: Replicas, meanwhile: () async throws -> Void = {}) async throws {
        var end: Int64?
        try await advance {
            try await meanwhile()
            if replicas.replicas.allSatisfy({ $0.condition.withLock { $0.table.hasListenedForOthers } }) {
                end = end ?? time.elapsedMilliseconds + MemberTable.silentMillisecondsMax
            }
            return time.elapsedMilliseconds >= end ?? .max
        }
    }

    private func versions(_ replicas: Replicas) -> Set<UInt32> { Set(replicas.replicas.map(\.stateMachine.version)) }

    @Test("an old log reaches the newest version without a request", arguments: [1, 11, 12] as [UInt32])
    func automatic(version: UInt32) async throws {
        let replicas = try await upgradedReplicas(from: version)
        let controller = ReplicatedController(replicas.replicas[0])
        // Version 1 would take this write for a duplicate, so the very first command must have the new rules.
        let conflict = await #expect(throws: HoldfastError.self) {
            try await controller.append([Replicas.write(1, 5)], to: "eu")
        }
        #expect(conflict?.code == .identityConflict)
        try await advance { versions(replicas) == [versionMax] }
        #expect(try await controller.head(of: "eu").map(\.write) == [Replicas.write(1)])
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("the leader waits for a member of the previous release, and the health names it") func awaited() async throws
    {
        let replicas = try await upgradedReplicas(from: 1, beside: versionMin)
        try await listen(replicas)
        try await advance { versions(replicas) == [versionMin] }
        let health = await ReplicatedController(replicas.replicas[1]).health()
        #expect(health.isGood && health.notices.count == 1 && health.description.contains(" on older;"), "\(health)")
        try await report(versionMax, to: replicas.log)
        try await advance { versions(replicas) == [versionMax] }
        #expect(await ReplicatedController(replicas.replicas[1]).health().notices == [])
        await replicas.stopAll()
    }

    @Test("beside a running member that knows too little, a replica only follows the log") func blocked() async throws {
        let replicas = try await upgradedReplicas(from: 8, beside: 11)
        let (controller, entries) = (ReplicatedController(replicas.replicas[0]), replicas.log.entries.count)
        try await listen(replicas) { try await report(11, to: replicas.log) }
        let calls: [() async throws -> Void] = [
            { try await controller.append([Replicas.write(2)], to: "eu") }, { try await controller.heartbeat("eu") },
            { try await controller.append(key: "k", value: "v", to: "eu") },
            { _ = try await controller.head(of: "eu") },
        ]
        for call in calls {
            let error = await #expect(throws: HoldfastError.self) { try await call() }
            #expect(error?.code == .logUnavailable && error?.message.contains("runs on older") == true)
        }
        #expect(await !controller.health().canServe)
        #expect(replicas.log.entries.count == entries && !replicas.replicas.contains(where: \.isLeading))

        try await advance { versions(replicas) == [versionMin] }
        try await controller.append([Replicas.write(2)], to: "eu")
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("before the raise, keys are held back and letters are retried with the earlier commands")
    func deadLetters() async throws {
        let replicas = try await upgradedReplicas(from: versionMin, beside: versionMin)
        let queue = try await KeyedQueue(ReplicatedController(replicas.replicas[0]).target, .parkKey) {}
        try await queue.append(["a", "a", "b", "a", "c"])
        try await queue.park([2])
        #expect(try await queue.deliver() == [[1, 4, 6]])
        let outcome = try await GuardedRetry("eu", .all, .refuse).run(queue.target.store) {
            (command) async throws(HoldfastError) in
            try? await queue.append(["d"])
            return try await queue.target.perform(command, adding: [])
        }
        guard case .done(let result) = outcome else { throw FailoverOutcome.wrong }
        #expect(result.retried == 3 && result.warning != nil && versions(replicas) == [versionMin])
        await replicas.stopAll()
    }

    @Test("before the raise, a replay that keeps up acknowledges with the earlier command") func routine() async throws
    {
        let replicas = try await upgradedReplicas(from: versionMin, beside: versionMin)
        let queue = try await KeyedQueue(ReplicatedController(replicas.replicas[0]).target, .halt) {}
        let batches = try await queue.deliver(until: {
            let statistics = try await queue.statistics()
            guard statistics.entries == 0 else { return false }
            if statistics.nextPosition <= 4 { try await queue.append(["a"]) }
            return statistics.nextPosition > 4
        })
        #expect(batches == [[1], [2], [3], [4]] && versions(replicas) == [versionMin])
        #expect(try await replicas.haveOneState)
        await replicas.stopAll()
    }

    @Test("an operator can pass over an absent member, but not over a running one") func request() async throws {
        let replicas = try await upgradedReplicas(from: versionMin, beside: versionMin)
        let controller = ReplicatedController(replicas.replicas[0])
        let running = await #expect(throws: HoldfastError.self) { try await controller.raiseVersion() }
        #expect(running?.code == .illegalTransition && running?.message.contains("runs on older") == true)
        try await listen(replicas)
        let tooFew = await #expect(throws: HoldfastError.self) { try await controller.raiseVersion(members: 3) }
        #expect(tooFew?.code == .illegalTransition && versions(replicas) == [versionMin])
        for _ in 0..<2 { try await controller.raiseVersion() }
        #expect(controller.replica.stateMachine.version == versionMax)
        await replicas.stopAll()
    }

    @Test("a new deployment starts with the newest version that its members support", arguments: [nil, 11, 12])
    func new(older: UInt32?) async throws {
        let replicas = try await Replicas(MemoryLog(), count: 1)
        if let older { try await report(older, to: replicas.log) }
        try await ReplicatedController(replicas.replicas[0]).configure(Replicas.configuration)
        #expect(versions(replicas) == [older == nil ? versionMax : versionMin])
        await replicas.stopAll()
    }
}
