import Holdfast
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("Cancelling and shutting down a replay", .throttled) struct ReplayCancellationTests {
    private let eu: RegionID = "eu-west-1"

    @Test("a sink that ignores its cancellation is reported until it returns", arguments: ["timeout", "shutdown"])
    func hungSink(cause: String) async throws {
        let log = LogLines()
        let deployment = try await Deployment(options: log.options)
        let (controller, time) = (deployment.controller, deployment.time)
        try await controller.setReplaySettings(ReplaySettings(timeoutMilliseconds: 200), for: eu)
        try await controller.append([write(1)], to: eu)
        let gate = QueueSignal()
        let sink: ReplaySink = { _ in await Task { await gate.wait(for: nil, after: 0) }.value }
        func concerns() async -> [String] { await controller.health().regions.flatMap(\.concerns) }
        try await shipping(controller, graceMilliseconds: 0, sink) { service in
            try await until { time.sleepers == 1 }
            if cause == "timeout" { time.advance(milliseconds: 200) } else { service.shutDown() }
            try await until { log.count("A cancelled send has not ended") == 1 }
            let error = try #require(service.status(of: eu)?.lastError)
            #expect(error.hasPrefix(cause == "timeout" ? "no response within 200 ms" : "the sink ignores"))
            #expect(await concerns() == ["deliveries are failing"])
            gate.end()
            try await until { service.status(of: eu)?.lastError == nil }
            if cause == "timeout" { try await until { service.status(of: eu)?.failures == 0 } }
        }
        #expect(try await controller.pendingCount(for: eu) == 0)
        await controller.close()
    }

    @Test("a shutdown ends every wait, without the clock", arguments: ["backoff", "pause", "rate"])
    func shutdown(wait: String) async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        for sequence: UInt64 in 1...10 { try await controller.append([write(sequence)], to: eu) }
        if wait == "pause" { try await controller.pause(eu, reason: "a test", until: controller.now.advanced(by: 900)) }
        if wait == "rate" { try await controller.setReplaySettings(ReplaySettings(entriesPerSecondMax: 1), for: eu) }
        let sink: ReplaySink = { _ in
            if wait == "backoff" { throw RegionUnavailable("busy", retryAfterMilliseconds: 900) }
        }
        try await shipping(controller, sink) { service in
            try await until {
                let status = service.status(of: eu)
                let hasSent = status?.lastError != nil || status?.lastDeliveredAt != nil
                return (hasSent || wait == "pause") && deployment.time.sleepers == 1
            }
        }
        #expect(try await controller.pendingCount(for: eu) > 0)
        await controller.close()
    }

    @Test("a cancelled task can flush a queue, but gets no batch twice", arguments: [1, 3] as [UInt64])
    func batches(delivered: UInt64) async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        try await controller.append((1...3).map { write($0) }, to: eu)
        let time = deployment.time
        let loop = Task {
            try? await time.sleep(milliseconds: 1)
            for try await batch in controller.batches(for: eu, entriesMax: 1) {
                try #require(batch.attempt == 1)
                if batch.through <= delivered { try await batch.acknowledge() }
            }
        }
        try await until { time.sleepers == 1 }
        loop.cancel()
        #expect(await code { try await loop.value } == (delivered == 3 ? nil : .cancelled))
        #expect(try await controller.pendingCount(for: eu) == 3 - delivered)
        await controller.close()
    }
}
