import HoldfastCore
package import HoldfastTesting
private import Synchronization

/// A clock that a test moves forward from one read of a replay service to the next.
///
/// Between two reads a service sleeps 250 ms at most. Longer sleeps are timeouts of sends.
package final class SteppedTime: TimeSource {
    package let manual = ManualTime(wallMilliseconds: 1_000_000)
    private let napping = Atomic(0)
    private let napMillisecondsMax: Int64

    /// `napMillisecondsMax`: A longer sleep is taken for the timeout of a send that is under way.
    package init(napMillisecondsMax: Int64 = 250) { self.napMillisecondsMax = napMillisecondsMax }

    package var wallMilliseconds: Int64 { manual.wallMilliseconds }
    package var elapsedMilliseconds: Int64 { manual.elapsedMilliseconds }

    package func sleep(milliseconds: Int64) async throws {
        let isNap = milliseconds > 0 && milliseconds <= napMillisecondsMax
        if isNap { napping.add(1, ordering: .acquiringAndReleasing) }
        defer { if isNap { napping.subtract(1, ordering: .acquiringAndReleasing) } }
        try await manual.sleep(milliseconds: milliseconds)
    }

    /// Moves the time forward, one sleep after the other, until a condition holds.
    ///
    /// The time moves only while all `tasks` of the service sleep, and no send is under way.
    package func advance(tasks: Int = 1, until isSo: () async throws -> Bool) async throws {
        try await until(isSo) { if areAsleep(tasks: tasks) { manual.advanceToNextSleeper() } }
    }

    /// A task that was woken, but has not continued yet, does not count as sleeping.
    package func areAsleep(tasks: Int) -> Bool {
        napping.load(ordering: .acquiring) == tasks && manual.sleepers == tasks
    }
}
