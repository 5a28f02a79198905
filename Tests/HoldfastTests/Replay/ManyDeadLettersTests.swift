import Holdfast
import HoldfastTesting
import ReplayStore
import Synchronization
import TestSupport
import Testing

@Suite("Many dead letters", .throttled) struct ManyDeadLettersTests {
    @Test("the dead letters of a key are parked in few transactions, and come back once each while the replay runs")
    func many() async throws {
        let deployment = try await Deployment(source: SystemTime())
        let controller = deployment.controller
        let region: RegionID = "eu-west-1"
        var settings = impatient
        settings.attemptsMax = 1
        settings.exhaustion = .parkKey
        try await controller.setReplaySettings(settings, for: region)
        let count: UInt64 = 9_000
        try await controller.append((1...count).map { write($0, "k") }, to: region)
        let received = Received()
        let isRefusing = Atomic(true)
        let sink: ReplaySink = { batch in
            if isRefusing.load(ordering: .relaxed) { throw CancellationError() }
            received.take(batch)
        }
        try await shipping(controller, sink) { _ in
            try await controller.wait(for: try await controller.syncPoint(for: region))
            #expect(try await controller.pending(for: region).dead == count)
            isRefusing.store(false, ordering: .relaxed)
            #expect(try await controller.retryDeadLetters(region, force: true) == count)
            try await controller.wait(for: try await controller.syncPoint(for: region))
        }
        #expect(received.sequences.elementsEqual(1...count))
        #expect(try await controller.pending(for: region).dead == 0)
        await controller.close()
    }
}
