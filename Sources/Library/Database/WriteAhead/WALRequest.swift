internal import HoldfastPlatform
internal import ReplayFormat
internal import ReplayStore

/// A client's request, shared between the task that submitted it and the ``WALWriter``.
final class WALRequest: Sendable {
    typealias Outcome = Result<ReplicatedDatabase.Confirmation, any Error>

    /// The error with which a request has ended a whole transaction, and the state of the database that it has seen.
    ///
    /// `cursor` is nil if the request must not run again in any state.
    typealias Abort = (error: any Error, cursor: DatabaseCursor?)

    private struct State: Sendable {
        var result: Outcome?
        /// How many transactions have included the request; any of them may have reached the log.
        var attempts = 0
        var isAbandoned = false
        var abort: Abort?
        var mustRunFirst = false
        var wasApplied = false
        var backoff: (error: any Error, milliseconds: Int64, end: Deadline)?
    }

    private static let backoffMilliseconds: ClosedRange<Int64> = 10...1000

    let id: String
    let write: NewWrite
    let keyHash: Int64
    private let state = Lock(State())
    private let finished = QueueSignal()
    private let time: any TimeSource

    init(_ id: String, _ write: NewWrite, time: any TimeSource) {
        self.id = id
        self.write = write
        keyHash = AppliedRequest.hash(ofKey: write.key)
        self.time = time
    }

    /// The ID's bytes: `String` treats two Unicode encodings of an accented letter as equal, but the databases do not.
    var idBytes: [UInt8] { Array(id.utf8) }
    var attempts: Int { state.withLock { $0.attempts } }
    var isAbandoned: Bool { state.withLock { $0.isAbandoned } }

    /// While the database is in the same state, the request is rejected with this error, and not run again.
    var abort: Abort? {
        get { state.withLock { $0.abort } }
        set { state.withLock { $0.abort = newValue } }
    }

    /// Whether the request has failed, and so may run again only before the other writes of a transaction.
    var mustRunFirst: Bool {
        get { state.withLock { $0.mustRunFirst } }
        set { state.withLock { $0.mustRunFirst = newValue } }
    }

    /// Whether an attempt has applied the request, so that finding its ID later does not make it a repeated one.
    var wasApplied: Bool {
        get { state.withLock { $0.wasApplied } }
        set { state.withLock { $0.wasApplied = newValue } }
    }

    /// The last transient error of the request.
    var transientError: (any Error)? { state.withLock { $0.backoff?.error } }
    /// The time until the request may be attempted again; at most 0 if it is due.
    var millisecondsUntilDue: Int64 { state.withLock { $0.backoff?.end }?.millisecondsLeft ?? 0 }

    /// Starts an exponential backoff after a transient error, during which other requests go ahead.
    func postpone(after error: any Error) {
        let range = Self.backoffMilliseconds
        state.withLock { state in
            let milliseconds = state.backoff.map { min(2 * $0.milliseconds, range.upperBound) } ?? range.lowerBound
            state.backoff = (error, milliseconds, Deadline(after: milliseconds, on: time))
        }
    }

    /// Records that a transaction includes the request; false if its submitter has stopped waiting, in which case the
    /// transaction must leave it out.
    func beginAttempt() -> Bool {
        state.withLock { state in
            if !state.isAbandoned { state.attempts += 1 }
            return !state.isAbandoned
        }
    }

    func finish(_ result: Outcome) {
        state.withLock { $0.result = result }
        finished.end()
    }

    /// Waits for the result; nil on a timeout or cancellation, after which no further attempt starts.
    func result(within milliseconds: Int64) async -> Outcome? {
        await finished.wait(for: nil, after: 0, atMost: milliseconds, by: time)
        return state.withLock { state in
            state.isAbandoned = true
            return state.result
        }
    }
}
