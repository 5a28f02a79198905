internal import Platform
internal import ReplayStore

/// The part of a ``RegionService`` that brings the region's writes to the store: an outbox relay, or the writer of a
/// write-ahead log.
protocol RegionWorker: Sendable {
    /// The error of the last attempt; nil if it succeeded.
    var failure: Lock<(any Error)?> { get }
    var stop: WorkerStop { get }

    /// Whether everything that the region has committed is in the queues; a switchover waits for that.
    func isDrained() async throws -> Bool

    /// Works until the task is cancelled, or until ``WorkerStop/wakeUps`` has ended and nothing is left to do.
    func work() async
}

/// The signals with which a service wakes and stops its ``RegionWorker``.
struct WorkerStop: Sendable {
    /// Changes when there is new work, and ends when the worker is to finish.
    let wakeUps = QueueSignal()
    fileprivate let finished = QueueSignal()
}

extension RegionWorker {
    func run() async {
        await work()
        stop.finished.end()
    }

    /// Lets ``run()`` end once its work is done or an attempt fails, and waits for that.
    func finish(within milliseconds: Int64) async {
        stop.wakeUps.end()
        await stop.finished.wait(for: nil, after: 0, atMost: milliseconds)
    }
}
