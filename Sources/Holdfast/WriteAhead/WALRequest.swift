internal import Platform
internal import ReplayFormat
internal import ReplayStore

/// A client's request, shared between the task that submitted it and the ``WALWriter``.
final class WALRequest: Sendable {
    private struct State: Sendable {
        var result: Result<UInt64, any Error>?
        /// How many transactions have included the request; any of them may have reached the log.
        var attempts = 0
        var isAbandoned = false
        var abortError: (any Error)?
    }

    let id: String
    let write: NewWrite
    private let state = Lock(State())
    private let finished = QueueSignal()

    init(_ id: String, _ write: NewWrite) { (self.id, self.write) = (id, write) }

    var attempts: Int { state.withLock { $0.attempts } }
    var isAbandoned: Bool { state.withLock { $0.isAbandoned } }

    /// The error with which this request aborted a whole transaction; if set, the request is rejected, not rerun.
    var abortError: (any Error)? {
        get { state.withLock { $0.abortError } }
        set { state.withLock { $0.abortError = newValue } }
    }

    /// Records that a transaction includes the request; false if its submitter has stopped waiting, in which case the
    /// transaction must leave it out.
    func beginAttempt() -> Bool {
        state.withLock { state in
            if !state.isAbandoned { state.attempts += 1 }
            return !state.isAbandoned
        }
    }

    func finish(_ result: Result<UInt64, any Error>) {
        state.withLock { $0.result = result }
        finished.end()
    }

    /// Waits for the result; nil on a timeout or cancellation, after which no further attempt starts.
    func result(within milliseconds: Int64) async -> Result<UInt64, any Error>? {
        await finished.wait(for: nil, after: 0, atMost: milliseconds)
        return state.withLock { state in
            state.isAbandoned = true
            return state.result
        }
    }
}
