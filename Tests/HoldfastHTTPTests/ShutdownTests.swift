import Foundation
import Glibc
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import Logging
import ServiceLifecycle
import TestSupport
import Testing

@Suite("Shutdown of a group of services", .throttled) struct ShutdownTests {
    @Test(
        "after a shutdown under load, every write is either received or queued",
        .needsPython,
        arguments: [SIGTERM, SIGINT]
    )
    func process(signal: Int32) async throws {
        let directory = try TemporaryDirectory()
        let region = try LoopbackRegion(directory.appending("region"))
        let store = directory.appending("store")
        // The second run continues where the first one ended.
        for _ in 0..<2 {
            let before = try region.sequences().count
            let service = Tool.process([store, region.address + "/200"], program: Tool.path("ReplayingService"))
            service.standardError = FileHandle.nullDevice
            try service.run()
            while service.isRunning, try region.sequences().count < before + 200 { usleep(1000) }
            #expect(kill(service.processIdentifier, signal) == 0)
            #expect((service.terminationReason, service.terminationStatus) == (.exit, 0))
        }
        let controller = try await RegionFailoverController.open(at: store, options: .testing())
        let queue = try #require(try await controller.statistics().first { $0.region == "eu-west-1" })
        await controller.close()
        #expect(queue.accepted == queue.acknowledged + queue.entries)
        #expect(Int(queue.acknowledged) <= (try region.sequences().count))
    }

    @Test("the article shows an excerpt of the example") func article() throws {
        func text(_ path: String) throws -> String { try String(contentsOf: Tool.source(path), encoding: .utf8) }
        let example = try text("Examples/ReplayingService/ReplayingService.swift")
        let excerpt = try #require(try text("Documentation/Library.md").matches(of: /```swift\n([^`]+)\n```/).last)
        #expect(example.contains(excerpt.output.1.replacing("\n", with: "\n        ")))
    }

    @Test(
        "a group ends without an error in either order of its services, and the store is closed",
        arguments: [false, true]
    )
    func order(isReplayFirst: Bool) async throws {
        let directory = try TemporaryDirectory()
        let store = directory.appending("store")
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
        let controller = try await RegionFailoverController.create(
            at: store,
            configuration: configuration,
            options: .testing()
        )
        let writes = (1...2000 as ClosedRange<UInt64>).map { sequence in
            OutstandingWrite(origin: "us", incarnation: 1, sequence: sequence, key: "k", value: "v")
        }
        try await controller.append(writes, to: "eu")
        let began = AsyncStream.makeStream(of: Void.self)
        let received = Lock(0)
        let replay = ReplayService(
            controller,
            sinks: [
                "eu": { batch in
                    began.continuation.yield()
                    // The send is in progress when the group is shut down.
                    try await Task.sleep(for: .milliseconds(20))
                    received.withLock { $0 += batch.entries.count }
                }
            ]
        )
        let group = ServiceGroup(
            services: isReplayFirst ? [replay, controller] : [controller, replay],
            logger: Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        )
        let running = Task { try await group.run() }
        for await _ in began.stream { break }
        await group.triggerGracefulShutdown()
        try await running.value
        // The store is closed, and the received entries are acknowledged.
        let reopened = try await RegionFailoverController.open(at: store, options: .testing())
        #expect(try await reopened.pendingCount(for: "eu") == UInt64(2000 - received.withLock { $0 }))
        await reopened.close()
    }
}
