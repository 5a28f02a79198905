public import HoldfastCore
private import HoldfastPlatform

/// A clock for tests and scenarios, which stands still until the test moves it.
///
/// The replay, the expiry of leases, and the timeouts of appends and sync points wait for this clock alone. Loops that
/// poll, such as a controller's `run()`, a switchover or a `RegionService`, continue when either this clock or the
/// system's has advanced far enough.
public final class ManualTime: TimeSource {
    private struct Sleeper: Sendable {
        var until: Int64
        /// Whether the sleep also ends on the system's clock.
        var isPolling: Bool
        var continuation: CheckedContinuation<Void, any Error>
    }

    private struct Reading: Sendable {
        var wall: Int64
        var elapsed: Int64 = 0
        var sleepers: [UInt64: Sleeper] = [:]
        var nextSleeper: UInt64 = 0
        /// The system's times of the first and the last query in an uninterrupted series of queries for sleepers.
        var queries: (first: Int64, last: Int64)?

        /// Whether the test has asked for sleepers for so long that it must be waiting for a polling loop.
        var countsPolling: Bool { queries.map { $0.last - $0.first >= ManualTime.patienceMilliseconds } ?? false }

        /// Records a query, and returns the sleepers that count for it.
        mutating func querySleepers() -> [Sleeper] {
            let now = System.elapsedMilliseconds
            if let last = queries?.last, now - last > ManualTime.patienceMilliseconds / 2 { queries = nil }
            queries = (queries?.first ?? now, now)
            return sleepers.values.filter { countsPolling || !$0.isPolling }
        }
    }

    private static let patienceMilliseconds: Int64 = 2000

    private let reading: Lock<Reading>
    /// A random boot identity, so that reopening a store with another clock simulates a reboot.
    public let bootIdentity: String? = "manual \(UInt64.random(in: 0...(.max)))"

    /// Creates a clock that shows `wallMilliseconds` since 1970 UTC.
    public init(wallMilliseconds: Int64 = 0) { reading = Lock(Reading(wall: wallMilliseconds)) }

    /// The wall-clock time in milliseconds since 1970 UTC, which a test can set to any value, even an earlier one.
    public var wallMilliseconds: Int64 {
        get { reading.withLock { $0.wall } }
        set { reading.withLock { $0.wall = newValue } }
    }

    /// The milliseconds since the clock was created.
    public var elapsedMilliseconds: Int64 { reading.withLock { $0.elapsed } }

    /// The number of tasks that sleep on this clock.
    ///
    /// Holdfast's polling loops are left out, so that a test can wait until its own call sleeps, and then advance the
    /// clock. A test that waits for such a loop does not hang, though: they count once it has kept asking for two
    /// seconds of real time, during which the clock has not moved and no other task has begun to sleep.
    public var sleepers: Int { reading.withLock { $0.querySleepers().count } }

    /// Moves the time forward, also on the wall clock, and wakes the tasks whose sleep has ended.
    ///
    /// A negative amount counts as 0.
    public func advance(milliseconds: Int64) {
        let woken = reading.withLock { reading -> [Sleeper] in
            if !reading.countsPolling { reading.queries = nil }
            let step = max(0, milliseconds)
            reading.elapsed = reading.elapsed.addingReportingOverflow(step).overflow ? .max : reading.elapsed + step
            reading.wall = reading.wall.addingReportingOverflow(step).overflow ? .max : reading.wall + step
            let due = reading.sleepers.filter { $0.value.until <= reading.elapsed }
            for number in due.keys { reading.sleepers[number] = nil }
            return due.values.sorted { $0.until < $1.until }
        }
        for sleeper in woken { sleeper.continuation.resume() }
    }

    /// Advances the clock to the earliest deadline among the ``sleepers``, which wakes that task.
    ///
    /// If only polling loops sleep, it takes their earliest deadline, so repeated calls drive a controller's `run()`.
    /// To wait for a call of your own beside such a loop, check ``sleepers`` first.
    ///
    /// - Returns: The milliseconds that passed; nil if no task sleeps.
    @discardableResult
    public func advanceToNextSleeper() -> Int64? {
        let step = reading.withLock { reading -> Int64? in
            let until = reading.querySleepers().map(\.until).min() ?? reading.sleepers.values.map(\.until).min()
            return until.map { max(0, $0 - reading.elapsed) }
        }
        guard let step else { return nil }
        advance(milliseconds: step)
        return step
    }

    /// Returns when the clock has moved forward by `milliseconds`, or throws if the task is cancelled before.
    public func sleep(milliseconds: Int64) async throws {
        let number = reading.withLock { reading -> UInt64 in
            reading.nextSleeper += 1
            return reading.nextSleeper
        }
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (continuation: CheckedContinuation<Void, any Error>) in
                let result = reading.withLock { reading -> Result<Void, any Error>? in
                    if Task.isCancelled { return .failure(CancellationError()) }
                    guard milliseconds > 0 else { return .success(()) }
                    let (until, overflow) = reading.elapsed.addingReportingOverflow(milliseconds)
                    reading.sleepers[number] = Sleeper(
                        until: overflow ? .max : until,
                        isPolling: PollingTime.isPolling,
                        continuation: continuation
                    )
                    if !PollingTime.isPolling { reading.queries = nil }
                    return nil
                }
                if let result { continuation.resume(with: result) }
            }
        } onCancel: {
            let sleeper = reading.withLock { $0.sleepers.removeValue(forKey: number) }
            sleeper?.continuation.resume(throwing: CancellationError())
        }
    }
}
