import Glibc
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport

/// `region STORE DATABASE OTHER_DATABASE STEP REQUEST...` accepts requests in one region.
///
/// It ends when the other region has applied them, or kills itself after the given step in a database.
enum RegionTask {
    static func run(_ arguments: [String]) async throws {
        guard arguments.count >= 4 else { return usage() }
        let left = Lock(Int(arguments[3]) ?? 0)
        let step: @Sendable () -> Void = { [left] in
            left.withLock { left in
                left -= 1
                if left == 0 { kill(getpid(), SIGKILL) }
            }
        }
        let (own, other) = (try RegionDatabase(arguments[1], step: step), try RegionDatabase(arguments[2], step: step))
        let controller = try await RegionFailoverController.openOrCreate(
            at: arguments[0],
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: StoreOptions(logger: .silent)
        )
        let service = RegionService(controller, sinks: ["eu": other], outbox: own.outbox)
        let running = Task { try await service.run() }
        for request in arguments[4...] {
            try await service.write(waitMilliseconds: 600_000) { _ in try await own.take(request) }
            // One request at a time, so that each step has the same number in each run.
            try await until {
                try own.saved() == 0
            } step: {
                try await Task.sleep(for: .milliseconds(2))
            }
            try await until { try await controller.pendingCount(for: "eu") == 0 }
        }
        running.cancel()
        try await running.value
    }
}
