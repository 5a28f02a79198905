import Holdfast
import HoldfastPlatform
import RaftApply
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("Deliveries that are not acknowledged yet", .throttled) struct DelayedAcknowledgementTests {
    /// Delivers nine writes in quick succession, and calls `body` while the send of the tenth hangs.
    private func whileSending(
        _ kind: EitherController.Kind,
        _ body: (KeyedQueue, _ replay: Task<Void, any Error>) async throws -> Void
    ) async throws {
        let queue = try await KeyedQueue(kind, .halt)
        _ = try await queue.target.perform(.setReplaySettings("eu", ReplaySettings(batchEntriesMax: 1)), adding: [])
        try await queue.append(Array(repeating: "k", count: 10))
        let (arrivals, arrived) = AsyncStream<Void>.makeStream()
        let sink: ReplaySink = { batch in
            guard batch.first == 10 else { return }
            arrived.finish()
            try await Task.sleep(for: .seconds(3600))
        }
        let service = ReplayService(queue.target, sinks: ["eu": sink], graceMilliseconds: 0)
        let replay = Task { try await service.run() }
        for await _ in arrivals {}
        try await body(queue, replay)
        replay.cancel()
        _ = await replay.result
        await queue.close()
    }

    @Test("cancelling the replay acknowledges them", arguments: EitherController.Kind.allCases)
    func cancellation(kind: EitherController.Kind) async throws {
        try await whileSending(kind) { queue, replay in
            replay.cancel()
            _ = await replay.result
            let entries = try await queue.statistics().entries
            #expect(entries == 1)
        }
    }

    @Test("an operator's command does not count them as missing", arguments: EitherController.Kind.allCases)
    func command(kind: EitherController.Kind) async throws {
        try await whileSending(kind) { queue, _ in
            let smaller = FailoverConfiguration(local: "us", regions: ["us", "ap"])
            let refusal = await #expect(throws: HoldfastError.self) {
                try await queue.target.perform(.configure(smaller, limits: nil, force: false, ifEpoch: nil), adding: [])
            }
            #expect(refusal?.code == .replayPending && refusal?.count == 1)
        }
    }
}
