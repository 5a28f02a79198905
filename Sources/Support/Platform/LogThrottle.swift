/// Rate-limits a recurring log message: the first occurrence is logged, and then at most one per minute.
package final class LogThrottle: Sendable {
    private static let pauseMilliseconds: Int64 = 60_000

    private struct State: Sendable {
        var reportedAt: Int64?
        var heldBack = 0
    }

    private let state = Lock(State())
    private let clock: @Sendable () -> Int64

    /// `clock`: A monotonic clock in milliseconds.
    package init(clock: @escaping @Sendable () -> Int64 = { System.elapsedMilliseconds }) { self.clock = clock }

    /// Decides whether to log the message now.
    ///
    /// - Returns: Nil to suppress it; otherwise the number of occurrences that were suppressed since it was last
    ///   logged.
    package func admit() -> Int? {
        let now = clock()
        return state.withLock { state in
            if let reportedAt = state.reportedAt, now - reportedAt < Self.pauseMilliseconds {
                state.heldBack += 1
                return nil
            }
            defer { state = State(reportedAt: now) }
            return state.heldBack
        }
    }

    /// Resets the throttle once the recurring problem is over; returns whether a message about it was logged.
    package func end() -> Bool {
        state.withLock { state in
            defer { state = State() }
            return state.reportedAt != nil
        }
    }
}
