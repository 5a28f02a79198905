import Holdfast
import HoldfastPlatform
import HoldfastTesting
import Logging
import TestSupport
import Testing

@Suite("Writes that a region has not taken", .timeout(minutes: 10), .throttled) struct OldWriteTests {
    private struct Rejected: Error, CustomStringConvertible {
        var description: String { "card 4111" }
    }

    enum Consumer: CaseIterable { case replay, replayUnderParkKey, pull, drain }

    private let directory: TemporaryDirectory
    private let log = LogLines()
    private let controller: RegionFailoverController

    init() async throws {
        directory = try TemporaryDirectory()
        controller = try await .create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing(logger: log.logger)
        )
    }

    private func parkHead() async throws {
        let queue = try await LocalQueues(controller).store.statistics(of: "eu")
        let head = queue.headPosition
        let entries = ParkedEntries(
            queue: queue.queue,
            positions: head...head,
            cause: .attempts,
            attempts: 1,
            reason: ""
        )
        try await LocalQueues(controller).commit(.park("eu", entries))
    }

    private func deliver(to received: Received) async throws {
        let sink: ReplaySink = { received.take($0) }
        try await shipping(controller, to: "eu", sink) { _ in
            try await until { try await controller.pendingCount(for: "eu") == 0 }
        }
    }

    @Test("a retry never puts an old value last", arguments: Consumer.allCases) func retry(consumer: Consumer)
        async throws
    {
        for (key, value) in [("k", "old"), ("k", "new"), ("other", "other")] {
            try await controller.append(key: key, value: value, to: "eu")
        }
        try await parkHead()
        #expect(await code { try await controller.retryDeadLetters("eu") } == .illegalTransition)
        let received = Received()
        switch consumer {
        case .replayUnderParkKey:
            try await controller.setReplaySettings(ReplaySettings(exhaustion: .parkKey), for: "eu")
            try await deliver(to: received)
        case .replay:
            try await deliver(to: received)
            // The store remembers the past, whatever the policy is now.
            try await controller.setReplaySettings(ReplaySettings(exhaustion: .parkKey), for: "eu")
        case .pull: for try await batch in controller.batches(for: "eu") { try await batch.acknowledge() }
        case .drain: _ = try await controller.drain("eu")
        }
        if consumer == .replayUnderParkKey {
            #expect(try await controller.retryDeadLetters("eu") == 2)
            try await deliver(to: received)
            #expect(received.all.map(\.write.valueText) == ["other", "old", "new"])
        } else {
            #expect(await code { try await controller.retryDeadLetters("eu") } == .illegalTransition)
            #expect(try await controller.undecidedDeadLetters("eu") == [1])
            #expect(try await controller.retryDeadLetters("eu", force: true) == 1)
        }
        await controller.close()
    }

    @Test("a sync point is incomplete for a write that was parked before the wait", arguments: [false, true])
    func syncPoint(isParkedFirst: Bool) async throws {
        try await controller.append(key: "k", value: "v", to: "eu")
        if isParkedFirst { try await parkHead() }
        let point = try #require(SyncPoint("\(try await controller.syncPoint(for: "eu"))"))
        if !isParkedFirst { try await parkHead() }
        #expect(try await !controller.wait(for: point).isComplete)
        try await controller.retryDeadLetters("eu")
        #expect(try await !controller.wait(for: point).isComplete)
        let later = try await controller.syncPoint(for: "eu")
        try await deliver(to: Received())
        #expect(try await controller.wait(for: later).isComplete)
        await controller.close()
    }

    @Test("the text of a rejection is stored until its entry leaves, and is not logged") func foreignText()
        async throws
    {
        func stored() async throws -> String? {
            try await LocalQueues(controller).read { (view) throws(HoldfastError) in
                try view.deliveries(to: "eu").failure?.text
            }
        }
        try await controller.append(key: "k", value: "v", to: "eu")
        let sink: ReplaySink = { _ in throw Rejected() }
        try await shipping(controller, to: "eu", sink) { _ in
            try await until { try await stored() == "card 4111" && "\(log.all)".contains("Rejected") }
        }
        #expect(!"\(log.all)".contains("card"))
        _ = try await controller.drain("eu")
        #expect(try await stored() == nil)
        await controller.close()
    }
}
