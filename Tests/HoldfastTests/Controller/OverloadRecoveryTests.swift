import Dispatch
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("Waiting appends after an overload", .throttled) struct OverloadRecoveryTests {
    private let eu: RegionID = "eu-west-1"
    private let ap: RegionID = "ap-northeast-1"

    /// Starts an append of each size, one after the other, and returns when all of them wait.
    private func lineUp(_ sizes: [Int], for regions: [RegionID], in deployment: Deployment) async throws
        -> [Task<AppendReceipt, any Error>]
    {
        var tasks: [Task<AppendReceipt, any Error>] = []
        for size in sizes {
            let controller = deployment.controller
            tasks.append(Task { try await controller.append(new: puts(size), to: regions, waitMilliseconds: 1000)[0] })
            try await until { deployment.time.sleepers == tasks.count }
        }
        return tasks
    }

    private func puts(_ count: Int) -> [NewWrite] { Array(repeating: .put("k", "v"), count: count) }

    @Test("the waiting appends share their commits, in order of arrival", arguments: ["queue", "fan-out", "total"])
    func shared(limit: String) async throws {
        let deployment = try await Deployment(
            limits: QueueLimits(entriesMax: limit == "total" ? nil : 200, sharePercent: 0)
        )
        let controller = deployment.controller
        if limit == "total" { try await controller.setTotalLimits(TotalLimits(entriesMax: 200)) }
        let regions = limit == "fan-out" ? [eu, ap] : [eu]
        try await controller.append(new: puts(200), to: regions)
        let tasks = try await lineUp(Array(repeating: 1, count: 200), for: regions, in: deployment)
        // Free the first region last, so that the appends stay in its line.
        for region in regions.reversed() { try await controller.acknowledge(region, through: 200) }
        var receipts: [AppendReceipt] = []
        for task in tasks { receipts.append(try await task.value) }
        #expect(receipts.map(\.first) == Array(201...400))
        #expect(Set(receipts.map(\.durability)).count <= 3)
        await controller.close()
    }

    @Test("appends to two regions keep their order while the queues get room in turn") func alternating() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 100, sharePercent: 0))
        let controller = deployment.controller
        try await controller.append(new: puts(100), to: [eu, ap])
        let tasks = try await lineUp(Array(repeating: 1, count: 100), for: [eu, ap], in: deployment)
        for position in stride(from: 5, through: 100 as UInt64, by: 5) {
            for region in [eu, ap] { try await controller.acknowledge(region, through: position) }
        }
        var positions: [UInt64] = []
        for task in tasks { positions.append(try await task.value.first) }
        #expect(positions == Array(101...200))
        await controller.close()
    }

    @Test("a commit admits nothing behind an append that does not fit, until that one gives up")
    func partial() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 10))
        let controller = deployment.controller
        try await controller.append(new: puts(10), to: eu)
        let tasks = try await lineUp([1, 2, 5, 1, 1], for: [eu], in: deployment)
        try await controller.acknowledge(eu, through: 5)
        #expect(try await tasks[0].value.durability == tasks[1].value.durability)
        #expect(try await controller.pendingCount(for: eu) == 8)
        tasks[2].cancel()
        #expect(await code { try await tasks[2].value } == .cancelled)
        #expect(try await [tasks[3].value.first, tasks[4].value.first] == [14, 15])
        await controller.close()
    }

    @Test("a caller whose actor is busy holds up no other append") func busyActor() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 3))
        let controller = deployment.controller
        try await controller.append(new: puts(3), to: eu)
        let first = try await lineUp([1], for: [eu], in: deployment)[0]
        let caller = PausableActor()
        let second = await caller.startAndPause {
            try await controller.append(new: puts(1), to: eu, waitMilliseconds: 1000)
        }
        do {
            defer { caller.resume() }
            try await controller.acknowledge(eu, through: 3)
            try await until { try await controller.pendingCount(for: eu) == 2 }
        }
        #expect(try await [first.value.first, second.value.first] == [4, 5])
        await controller.close()
    }

    @Test("closing the store ends every wait") func closed() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 1))
        try await deployment.controller.append(new: puts(1), to: eu)
        let tasks = try await lineUp(Array(repeating: 1, count: 80), for: [eu], in: deployment)
        await deployment.controller.close()
        for task in tasks { #expect(await code { try await task.value } == .closed) }
    }

    @Test("an append notices free disk space although no queue has changed") func disk() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        let refusals = Lock(Array(repeating: HoldfastError.full(nil, limit: .disk, "The disk is full."), count: 2))
        let receipts = try await controller.backpressure.append(to: [eu], bytes: 2, within: 1000) {
            (turn) throws(HoldfastError) in
            if let refusal = refusals.withLock({ $0.popLast() }) { throw refusal }
            return try await controller.store.append(
                .known([write(1)]),
                to: [eu],
                ifEpoch: nil,
                at: controller.now,
                turn: turn
            )
        }
        #expect(receipts.map(\.accepted) == [1])
        await controller.close()
    }

    @Test("among timeouts and cancellations, exactly the appends that succeed are queued") func churn() async throws {
        let deployment = try await Deployment(limits: QueueLimits(entriesMax: 20), source: SystemTime())
        let controller = deployment.controller
        let confirmed = Lock<[RegionID: UInt64]>([:])
        let consumer = Task {
            while !Task.isCancelled { for region in [eu, ap] { _ = try await controller.drain(region, max: 7) } }
        }
        await withDiscardingTaskGroup { group in
            for seed in 0..<40 as Range<UInt64> {
                group.addTask {
                    var random = SplitMix64(seed: seed)
                    for _ in 0..<15 {
                        let regions = [[eu], [ap], [eu, ap], [ap, eu]][Int.random(in: 0..<4, using: &random)]
                        let writes = puts(Int.random(in: 1...5, using: &random))
                        let wait: Int64 = Bool.random(using: &random) ? 2 : .max
                        let call = Task {
                            try await controller.append(new: writes, to: regions, waitMilliseconds: wait)
                        }
                        await Task.yield()
                        if Int.random(in: 0..<5, using: &random) == 0 { call.cancel() }
                        if let code = await code({ try await call.value }) {
                            #expect(code == .full && wait == 2 || code == .cancelled && call.isCancelled)
                            continue
                        }
                        confirmed.withLock { for region in regions { $0[region, default: 0] += UInt64(writes.count) } }
                    }
                }
            }
        }
        consumer.cancel()
        try await consumer.value
        for queue in try await controller.statistics() {
            #expect(queue.accepted == confirmed.withLock { $0[queue.region, default: 0] })
        }
        await controller.close()
    }
}

/// An actor that can stop running its tasks, like one that is busy with synchronous work.
private actor PausableActor {
    private final class Executor: SerialExecutor {
        let queue = DispatchQueue(label: "PausableActor")

        func enqueue(_ job: UnownedJob) {
            queue.async { unsafe job.runSynchronously(on: self.asUnownedSerialExecutor()) }
        }
    }

    private let executor = Executor()

    nonisolated var unownedExecutor: UnownedSerialExecutor { unsafe executor.asUnownedSerialExecutor() }

    /// Runs `append` on this actor up to its first suspension, and then pauses.
    func startAndPause(_ append: @escaping @Sendable () async throws -> AppendReceipt) -> Task<AppendReceipt, any Error>
    {
        Task.immediate {
            self.executor.queue.suspend()
            return try await append()
        }
    }

    nonisolated func resume() { executor.queue.resume() }
}
