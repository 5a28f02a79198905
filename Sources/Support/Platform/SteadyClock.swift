/// Counts the time on a monotonic clock, but only a limited amount between two readings.
///
/// Its owner reads it at least once a second. A longer gap is a pause of the process or a leap of the clock. The
/// process cannot tell which, and neither says anything about other processes or about a disk.
package struct SteadyClock: Sendable {
    private static let stepMillisecondsMax: Int64 = 2000

    private var reading: Int64
    private var milliseconds: Int64

    /// Creates a clock that agrees with the monotonic clock, which shows `now`.
    package init(at now: Int64) {
        reading = now
        milliseconds = now
    }

    /// Returns the steady time, given the reading of the monotonic clock.
    package mutating func advance(to now: Int64) -> Int64 {
        guard now > reading else { return milliseconds }
        milliseconds += min(now - reading, Self.stepMillisecondsMax)
        reading = now
        return milliseconds
    }
}
