import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("The keys of dead letters", .throttled) struct DeadLetterKeyTests {
    @Test("by default, no key is held back, and only an overtaken letter needs force", arguments: Kind.allCases)
    func overtaking(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .halt)
        try await queue.append(["a", "other", "other"])
        try await queue.park([1])
        #expect(try await queue.deliver() == [[2, 3]])
        #expect(try await queue.retry() == 1)
        try await queue.append(["a"])
        try await queue.park([4])
        #expect(try await queue.deliver() == [[5]])
        #expect(try await queue.letters() == [4])
        #expect(await code { try await queue.retry() } == .illegalTransition)
        await queue.close()
    }

    @Test("a retried write overtakes only the letters that were ahead of it", arguments: Kind.allCases)
    func retriedInParts(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .halt)
        try await queue.append(["a", "a", "a"])
        try await queue.park([1, 2, 3])
        for position in [1, 3] as [UInt64] {
            #expect(try await queue.retry(.positions([position])) == 1)
            try await queue.deliver()
        }
        #expect(await code { try await queue.retry() } == .illegalTransition)
        await queue.close()
    }

    @Test("a write counts as having overtaken a letter as soon as it is sent", arguments: Kind.allCases)
    func lostResponse(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .halt)
        try await queue.append(["a", "a"])
        try await queue.park([1])
        let refusal = Lock<HoldfastError.Code?>(nil)
        try await queue.deliver(duringSend: { _ in
            try await queue.park([2])
            let found = await code { try await queue.retry() }
            refusal.withLock { $0 = found }
        })
        #expect(refusal.withLock { $0 } == .illegalTransition)
        await queue.close()
    }

    @Test("parkKey holds back only later writes with a key, and sends the rest together", arguments: Kind.allCases)
    func holdingBack(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .parkKey)
        try await queue.append(["a", "", "a", "", "a", "b", "a", "a", "c"])
        try await queue.park([2, 3])
        #expect(try await queue.deliver() == [[1, 4, 6, 9]])
        #expect(try await queue.letters() == [2, 3, 5, 7, 8])
        try await queue.append([""])
        #expect(try await queue.retry(.positions([2])) == 1)
        #expect(try await queue.retry() == 4)
        #expect(try await queue.deliver() == [Array(10...15)])
        await queue.close()
    }

    @Test("an operator's changes during a send do not make another letter outdated", arguments: Kind.allCases)
    func changesInFlight(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .parkKey)
        try await queue.append(["a", "b", "c", "d"])
        try await queue.park([1, 2])
        try await queue.deliver(duringSend: { _ in
            try await queue.discard([1])
            try await queue.append(["e"])
            try await queue.park([5])
        })
        #expect(try await queue.retry(.positions([2])) == 1)
        await queue.close()
    }

    @Test("a discard does not hide a new letter from an acknowledgement", arguments: Kind.allCases)
    func generation(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .parkKey)
        try await queue.append(["a", "b", "b"])
        try await queue.park([1])
        var batch = SentBatch(queue: try await queue.statistics().queue, entries: 2, goneBefore: 0)
        batch.report = DeliveryReport(confirmed: nil, resyncs: 0, address: nil, heldBackAt: 1)
        try await queue.discard([1])
        try await queue.park([2])
        try await queue.target.commit(.acknowledge("eu", through: 3, batch: batch, ifEpoch: nil))
        #expect(await code { try await queue.retry() } == .illegalTransition)
        await queue.close()
    }

    @Test("under parkKey, the replay waits while the letters exceed a limit, and their retry may exceed it")
    func limit() async throws {
        let queue = try await KeyedQueue(.local, .parkKey)
        try await queue.append(["a", "a", "a", "b", "a", "c"])
        try await queue.park([1, 2, 3])
        _ = try await queue.target.perform(.setLimits("eu", QueueLimits(entriesMax: 2)), adding: [])
        func isWaiting() async throws -> Bool { try await "\(queue.target.health())".contains("the replay waits") }
        #expect(try await queue.deliver(until: isWaiting) == [[4]])
        #expect(try await queue.letters() == [1, 2, 3])
        try await queue.park([5])
        let dropping = QueueLimits(entriesMax: 2, overflow: .dropOldest)
        _ = try await queue.target.perform(.setLimits("eu", dropping), adding: [])
        #expect(await code { try await queue.retry() } == .full)
        _ = try await queue.target.perform(.setLimits("eu", QueueLimits(entriesMax: 2)), adding: [])
        #expect(try await queue.retry() == 4)
        await queue.close()
    }

    /// What happens between the check of a retry and its transaction.
    enum Race: CaseIterable { case otherKey, otherKeyDelivered, sameKey, sameKeyParked, sameKeyDelivered, pulled }

    @Test("a retry compares the writes that arrive after its check", arguments: Kind.allCases, Race.allCases)
    func race(kind: Kind, race: Race) async throws {
        let queue = try await KeyedQueue(kind, .halt)
        try await queue.append(["a"])
        try await queue.park([1])
        let isSafe = race == .otherKey || race == .otherKeyDelivered
        let failure = await code {
            try await GuardedRetry("eu", .all, .refuse).run(queue.target.store) {
                (command) async throws(HoldfastError) in
                await #expect(throws: Never.self) {
                    try await queue.append([isSafe || race == .pulled ? "b" : "a"])
                    if race == .sameKeyParked { try await queue.park([2]) }
                    if race == .otherKeyDelivered || race == .sameKeyDelivered { try await queue.deliver() }
                    if race == .pulled { try await queue.target.commit(.drain("eu", max: 1)) }
                }
                return try await queue.target.perform(command, adding: [])
            }
        }
        #expect(failure == (isSafe ? nil : .orderUnknown))
        #expect(try await queue.letters().contains(1) != isSafe)
        await queue.close()
    }

    @Test("each part of an append of old writes is compared with all writes of others", arguments: Kind.allCases)
    func parts(kind: Kind) async throws {
        let queue = try await KeyedQueue(kind, .halt)
        var (watch, sequence) = (try await queue.target.store.watchOrder(of: "eu"), UInt64(0))
        func append(_ key: String, meanwhile: () async throws -> Void = {}) async -> HoldfastError.Code? {
            await code {
                var requeue = Requeue()
                requeue.checks = [try await watch.check([OrderWatch.hash(Array(key.utf8))], in: queue.target.store)]
                try await meanwhile()
                sequence += 1
                let write = OutstandingWrite(origin: "ap", incarnation: 1, sequence: sequence, key: key, value: "old")
                let receipts = try await queue.target.append(
                    .known([write]),
                    to: ["eu"],
                    ifEpoch: nil,
                    waitMilliseconds: 0,
                    as: requeue
                )
                watch.record(receipts[0].positions)
            }
        }
        // Its own earlier parts are no obstacle, even if they have left the queue.
        #expect(await append("a") == nil)
        try await queue.deliver()
        #expect(await append("a") { try await queue.append(["b"]) } == nil)
        #expect(await append("a") == nil)
        #expect(await append("b") == .orderUnknown)
        #expect(await append("c") { try await queue.append(["c"]) } == .orderUnknown)
        let leave = {
            try await queue.append(["e"])
            _ = try await queue.deliver()
        }
        #expect(await append("d", meanwhile: leave) == .orderUnknown)
        await queue.close()
    }

    typealias Kind = EitherController.Kind
}
