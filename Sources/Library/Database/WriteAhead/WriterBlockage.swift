/// Measures for how long the primary's writer has had requests without confirming any.
///
/// A lock blocks the writer in one of two ways. Without a lock timeout, one transaction does not end. With one, each
/// transaction ends but leaves its requests to be retried. All times are milliseconds on a monotonic clock.
struct WriterBlockage: Sendable {
    /// What a transaction has achieved.
    enum Outcome {
        /// It has confirmed a new write to a client that was still waiting.
        case confirmed
        /// It has confirmed none, and some of its requests must be retried.
        case failed
        /// It does not show whether writes succeed, for example because it had only rejections and duplicates.
        case inconclusive
    }

    /// A series of failures outlasts the pause before a client's retry, but an idle writer forgets it after this time.
    private static let pauseMillisecondsMax: Int64 = 10_000

    private var runningSince: Int64?
    /// From the start of the first failed transaction of a series to the end of the last one.
    private var failures: (start: Int64, end: Int64)?

    mutating func beginTransaction(at now: Int64) { runningSince = now }

    mutating func endTransaction(_ outcome: Outcome, at now: Int64) {
        guard let start = runningSince.take() else { return }
        switch outcome {
        case .confirmed: failures = nil
        case .failed: failures = (recentFailures(at: start)?.start ?? start, now)
        case .inconclusive: break
        }
    }

    /// The age of the running transaction or the duration of the recent failures, whichever is greater.
    func milliseconds(at now: Int64) -> Int64 {
        let start = runningSince ?? now
        return max(now - start, recentFailures(at: start).map { $0.end - $0.start } ?? 0)
    }

    private func recentFailures(at time: Int64) -> (start: Int64, end: Int64)? {
        failures.flatMap { time - $0.end <= Self.pauseMillisecondsMax ? $0 : nil }
    }
}
