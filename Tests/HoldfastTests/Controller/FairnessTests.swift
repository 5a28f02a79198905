import Dispatch
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@Suite("Calls from tasks that share one thread", .throttled) struct FairnessTests {
    @Test("a task that changes the store in a loop soon lets the next task run", arguments: ["append", "pause"])
    func loop(call: String) async throws {
        // Only with fast syncs does a caller commit on its own thread, and so never suspends.
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        var options = StoreOptions.small
        options.journalFileBytes = 16 << 20
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: options
        )
        let queue = DispatchQueue(label: "tasks")
        let thread = ClosureExecutor { queue.async(execute: $0) }
        let longestWait = try await Task(executorPreference: thread) {
            var longest = 0
            for _ in 0..<5 {
                let hasRun = Lock(false)
                queue.async { hasRun.withLock { $0 = true } }
                var calls = 0
                while !hasRun.withLock({ $0 }) {
                    calls += 1
                    if call == "append" {
                        try await controller.append(key: "k", value: "v", to: "eu")
                    } else {
                        try await controller.pause("eu", reason: "\(calls)")
                    }
                }
                longest = max(longest, calls)
            }
            return longest
        }.value
        // A call need not suspend if the writer thread finishes it first, so allow several of that thread's turns.
        #expect(longestWait <= 200)
        await controller.close()
    }
}
