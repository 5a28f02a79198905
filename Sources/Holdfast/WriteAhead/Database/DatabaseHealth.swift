private import HoldfastPlatform

/// What a process knows about whether its database can commit.
///
/// An error only casts doubt, because one write can be its cause. The probe of the ``DatabaseMonitor`` decides.
final class DatabaseHealth: Sendable {
    private struct State: Sendable {
        var failure: String?
        var isDoubted = false
        var sinceCommit: Stopwatch?
        /// When the statement of Holdfast that is running now began, and after how long it counts as a failure.
        var running: (since: Stopwatch, limit: Int64)?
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
        guard let running = state.running else { return state.failure }
        let waited = running.since.milliseconds
        return waited >= running.limit ? "a statement has not returned for \(waited) ms" : state.failure
    }

    /// Whether there has been an error since the last successful probe.
    var isDoubted: Bool { state.withLock { $0.isDoubted } }

    /// Whether no transaction has committed recently.
    var isIdle: Bool {
        state.withLock { $0.sinceCommit }.map { $0.milliseconds >= Self.idleMilliseconds } ?? true
    }

    /// Runs a statement that is quick in a working database, or one that inspects the application's tables.
    func watching<Value>(isInspection: Bool = false, _ statement: () async throws -> Value) async rethrows -> Value {
        let limit = isInspection ? Self.hangMilliseconds : Self.stallMilliseconds
        state.withLock { $0.running = (Stopwatch(time), limit) }
        defer { state.withLock { $0.running = nil } }
        return try await statement()
    }

    func doubt() { state.withLock { $0.isDoubted = true } }

    func committed() { state.withLock { $0.sinceCommit = Stopwatch(time) } }

    /// Records the outcome of a probe.
    func probed(failure: String?) { state.withLock { ($0.failure, $0.isDoubted) = (failure, failure != nil) } }
}
