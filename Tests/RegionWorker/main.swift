import Glibc
import Holdfast
import HoldfastTesting
import Platform
import TestSupport

// RegionWorker STORE DATABASE OTHER_DATABASE STEP REQUEST...
// Takes the requests in one region, and ends when the other one has them. It kills itself after that step in a database.
let words = CommandLine.arguments
let left = Lock(Int(words[4]) ?? 0)
let step: @Sendable () -> Void = { [left] in
    left.withLock { left in
        left -= 1
        if left == 0 { kill(getpid(), SIGKILL) }
    }
}
let (own, other) = (try RegionDatabase(words[2], step: step), try RegionDatabase(words[3], step: step))
let controller = try await RegionFailoverController.openOrCreate(
    at: words[1],
    configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
    options: StoreOptions(logger: .silent)
)
let service = RegionService(controller, sinks: ["eu": other], outbox: own.outbox)
let running = Task { try await service.run() }
for request in words[5...] {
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
