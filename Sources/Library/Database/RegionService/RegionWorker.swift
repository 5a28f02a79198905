internal import HoldfastPlatform
internal import ReplayStore

/// The component of a ``RegionService`` that sends the region's writes to the store.
///
/// It is either the outbox relay or the writer of a write-ahead log.
protocol RegionWorker: Sendable {
    /// The error of the worker's last attempt to send writes to the store; nil if it succeeded.
    var failure: Lock<(any Error)?> { get }
    var stop: WorkerStop { get }
    var time: any TimeSource { get }

    /// Whether everything that the region has committed is in the queues; a switchover waits for that.
    func isDrained() async throws -> Bool

    /// Answers the keeper's lease request if the region is unfit to write; nil if the controller may be asked.
    ///
    /// A lease request is also a heartbeat, which would keep an unfit primary from being replaced.
    func leaseWhileUnfit() async throws -> Lease?

    /// Sends writes to the store until the task is cancelled, or until ``WorkerStop/wakeUps`` has ended and none are
    /// left.
    func work() async
}

/// The signals with which a service wakes and stops its ``RegionWorker``.
struct WorkerStop: Sendable {
    /// Signalled when there is new work, and ended when the worker should finish.
    let wakeUps = QueueSignal()
    fileprivate let finished = QueueSignal()
}

extension RegionWorker {
    func leaseWhileUnfit() async throws -> Lease? { nil }

    func run() async {
        await work()
        stop.finished.end()
    }

    /// Asks ``run()`` to return once its work is done or an attempt fails, and waits up to `milliseconds` for it.
    func finish(within milliseconds: Int64) async {
        stop.wakeUps.end()
        await stop.finished.wait(for: nil, after: 0, atMost: milliseconds, by: time)
    }
}
