internal import HoldfastPlatform
internal import Logging
private import RegionFailover
internal import ReplayStore

/// Reports a send that keeps running after its cancellation.
///
/// The replay must wait for such a send in order to keep the order of the entries, so it cannot report it itself.
struct SendWatchdog: Sendable {
    /// How long a sink may take to respond to its cancellation.
    ///
    /// That is real work, so it is measured on the system's clock even if a test has stopped the controller's.
    private static let toleranceMilliseconds: Int64 = 500

    let status: Lock<ReplayStatus>
    let logger: Logger
    private let throttle = LogThrottle()

    /// Starts to watch a send that was just cancelled; cancel the returned task when the send ends.
    ///
    /// The task is unstructured, because a child task would be cancelled together with the send. `expiredTimeout` is in
    /// milliseconds, and nil if the cancellation has another cause.
    func start(expiredTimeout: Int64?) -> Task<Void, Never> {
        Task {
            guard (try? await SystemTime().sleep(milliseconds: Self.toleranceMilliseconds)) != nil else { return }
            let reason =
                (expiredTimeout.map { "no response within \($0) ms, and " } ?? "")
                + "the sink ignores its cancellation; nothing more is sent to the region until it returns"
            let region = status.withLock { status in
                status.lastError = reason
                // The replay replaces this count with its own after the send has ended.
                status.failures = max(1, status.failures)
                return status.region
            }
            guard throttle.admit() != nil else { return }
            logger.warning(
                "A cancelled send has not ended",
                metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(reason)"]
            )
        }
    }
}
