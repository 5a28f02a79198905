import CoreMetrics
import Dispatch
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

/// Makes each commit of the writer thread last until the tasks on `queue` have run, as a sync on a real disk would.
///
/// The store reports the duration of a commit before it resumes the callers, so this waits in that report.
private final class SlowWriter: MetricsFactory, TimerHandler {
    private let queue: DispatchQueue
    private let key = DispatchSpecificKey<Bool>()

    init(behind queue: DispatchQueue) {
        self.queue = queue
        queue.setSpecific(key: key, value: true)
    }

    func recordNanoseconds(_: Int64) { if DispatchQueue.getSpecific(key: key) == nil { queue.sync {} } }

    func makeTimer(label: String, dimensions: [(String, String)]) -> any TimerHandler { self }
    func makeCounter(label: String, dimensions: [(String, String)]) -> any CounterHandler {
        NOOPMetricsHandler.instance
    }
    func makeRecorder(label: String, dimensions: [(String, String)], aggregate: Bool) -> any RecorderHandler {
        NOOPMetricsHandler.instance
    }
    func destroyTimer(_: any TimerHandler) {}
    func destroyCounter(_: any CounterHandler) {}
    func destroyRecorder(_: any RecorderHandler) {}
}

/// Only with fast syncs does a caller commit on its own thread, so these tests keep their stores in memory.
@Suite("Calls from tasks that share one thread", .throttled) struct FairnessTests {
    private let directory: TemporaryDirectory
    private let queue = DispatchQueue(label: "tasks")
    private var thread: ClosureExecutor { ClosureExecutor { [queue] in queue.async(execute: $0) } }

    init() throws { directory = try TemporaryDirectory(in: MountedDisk.fastDirectory) }

    /// Creates a store that has served a single caller, which commits on its own thread by now.
    private func usedController() async throws -> RegionFailoverController {
        var options = StoreOptions(logger: .silent)
        options.transactionsBeforeJournal = 0
        options.journalFileBytes = 16 << 20
        options.metrics.backend = SlowWriter(behind: queue)
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: options
        )
        for _ in 0..<400 { try await controller.append(key: "k", value: "v", to: "eu") }
        return controller
    }

    @Test("a task that changes the store in a loop soon lets the next task run", arguments: ["append", "acknowledge"])
    func loop(call: String) async throws {
        let controller = try await usedController()
        let waits = try await Task(executorPreference: thread) { [queue] in
            var waits: [Int] = []
            for _ in 0..<5 {
                let hasRun = Lock(false)
                queue.async { hasRun.withLock { $0 = true } }
                var calls = 0
                while !hasRun.withLock({ $0 }), calls < 60 {
                    calls += 1
                    if call == "append" {
                        try await controller.append(key: "k", value: "v", to: "eu")
                    } else {
                        for try await batch in controller.batches(for: "eu", entriesMax: 1) {
                            try await batch.acknowledge()
                            break
                        }
                    }
                }
                waits.append(calls)
            }
            return waits
        }.value
        #expect(waits.allSatisfy { $0 <= 16 }, "\(waits)")
        await controller.close()
    }

    @Test("64 tasks that follow a single caller share their syncs", arguments: [false, true])
    func batches(allYieldFirst: Bool) async throws {
        let controller = try await usedController()
        let transactions = try await withThrowingTaskGroup(of: [AppendReceipt.Durability].self) { [thread] group in
            queue.suspend()
            for _ in 0..<64 {
                group.addTask(executorPreference: thread) {
                    // The first task commits alone until its yield is due, so all other tasks find one due as well.
                    if allYieldFirst { await controller.store.groupCommit.yieldIfDue() }
                    var transactions: [AppendReceipt.Durability] = []
                    for _ in 0..<100 {
                        transactions.append(try await controller.append(key: "k", value: "v", to: "eu").durability)
                    }
                    return transactions
                }
            }
            queue.resume()
            return try await group.reduce(into: Set<AppendReceipt.Durability>()) { $0.formUnion($1) }
        }
        // Usually all tasks share each transaction. At worst, a round takes three: one task overtakes the others, and
        // the writer thread starts with the next one.
        #expect(transactions.count <= 16 + 3 * 100 + 16)
        await controller.close()
    }
}
