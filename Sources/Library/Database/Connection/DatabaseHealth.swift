private import HoldfastPlatform

/// What a process knows about whether its database can commit.
///
/// An error only casts doubt, because one write can be its cause. The probe of the ``DatabaseMonitor`` decides.
final class DatabaseHealth: Sendable {
    private struct State: Sendable {
        var failure: String?
        var isSuspect = false
        var sinceCommit: Stopwatch?
        /// When the statement of Holdfast that is running now began, and after how long it counts as a failure.
        var runningStatement: (since: Stopwatch, limit: Int64)?
    }

    /// A statement of Holdfast that takes this long counts as a failure until it ends.
    private static let stallMilliseconds: Int64 = 2000
    /// The same limit for an inspection, which may be slow in a healthy database.
    ///
    /// It keeps the probe from running, so without a limit a database that hangs during one would never be noticed.
    private static let hangMilliseconds: Int64 = 20_000
    private static let idleMilliseconds: Int64 = 1000

    private let state = Lock(State())
    private let time: any TimeSource

    init(_ time: any TimeSource) { self.time = time }

    /// Why the database cannot commit; nil if it can, as far as is known.
    var failure: String? {
        let state = state.withLock { $0 }
        guard let running = state.runningStatement else { return state.failure }
        let waited = running.since.milliseconds
        return waited >= running.limit ? "a statement has not returned for \(waited) ms" : state.failure
    }

    /// Whether there has been an error since the last successful probe.
    var isSuspect: Bool { state.withLock { $0.isSuspect } }

    /// Whether no transaction has committed recently.
    var isIdle: Bool {
        state.withLock { $0.sinceCommit }.map { $0.milliseconds >= Self.idleMilliseconds } ?? true
    }

    /// Runs a statement that is quick in a working database, or one that inspects the application's tables.
    func withStallDetection<Value>(isInspection: Bool = false, _ statement: () async throws -> Value) async rethrows
        -> Value
    {
        let limit = isInspection ? Self.hangMilliseconds : Self.stallMilliseconds
        state.withLock { $0.runningStatement = (Stopwatch(time), limit) }
        defer { state.withLock { $0.runningStatement = nil } }
        return try await statement()
    }

    func markSuspect() { state.withLock { $0.isSuspect = true } }

    func recordCommit() { state.withLock { $0.sinceCommit = Stopwatch(time) } }

    func recordProbe(failure: String?) { state.withLock { ($0.failure, $0.isSuspect) = (failure, failure != nil) } }
}
