internal import Logging
internal import Platform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Moves the writes of an outbox to the queues, also those from before a crash.
final class OutboxRelay: Sendable {
    /// The pause after a failure, and between two looks for the writes of other processes.
    private static let pauseMilliseconds: Int64 = 200

    /// The error of the last attempt; nil if it succeeded.
    let failure = Lock<(any Error)?>(nil)
    private let region: RegionID
    private let query: RegionService.Query
    private let logger: Logger
    private let append: @Sendable ([OutstandingWrite]) async throws -> Void
    /// Changes with each saved write, and ends when the relay is to finish.
    private let saved = QueueSignal()
    private let finished = QueueSignal()

    init(
        _ region: RegionID,
        _ query: @escaping RegionService.Query,
        _ logger: Logger,
        append: @escaping @Sendable ([OutstandingWrite]) async throws -> Void
    ) {
        (self.region, self.query, self.logger, self.append) = (region, query, logger, append)
    }

    func isEmpty() async throws -> Bool { try await query("SELECT 'x' FROM holdfast_outbox LIMIT 1").isEmpty }

    func wake() { saved.wake(region) }

    /// Lets ``run()`` end once the outbox is empty or an attempt fails, and waits for that.
    func finish(within milliseconds: Int64) async {
        saved.end()
        await finished.wait(for: nil, after: 0, atMost: milliseconds)
    }

    func run() async {
        defer { finished.end() }
        let outage = Seldom()
        while !Task.isCancelled {
            let (version, isLast) = (saved.version(of: nil), saved.isEnded)
            do {
                let hasMoved = try await OutboxTable.relay(from: region, query: query, append: append) != nil
                failure.withLock { $0 = nil }
                if outage.end() { logger.notice("The outbox is emptied again") }
                if hasMoved { continue }
                if isLast { return }
                await saved.wait(for: nil, after: version, atMost: Self.pauseMilliseconds)
            } catch {
                failure.withLock { $0 = error }
                if outage.turn() != nil {
                    logger.warning(
                        "Saved writes do not reach the queues; they stay in the outbox, and the relay tries again",
                        metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(error)"]
                    )
                }
                if isLast { return }
                try? await Task.sleep(for: .milliseconds(Self.pauseMilliseconds))
            }
        }
    }
}
