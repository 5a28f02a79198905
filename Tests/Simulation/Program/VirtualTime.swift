import CScheduler
import Holdfast

// Only one thread runs at a time, and it is switched only where it blocks or awaits. The classes of this program
// therefore need no locks, which is why they are `@unchecked Sendable`.

/// The true time, in virtual milliseconds since the start.
var now: Int64 { scheduler_now() / 1_000_000 }

/// Sleeps for a random number of milliseconds; returns false if the task is cancelled.
@discardableResult
func pause(_ milliseconds: ClosedRange<Int64>) async -> Bool {
    let microseconds = Int64.random(in: 1000 * milliseconds.lowerBound...1000 * milliseconds.upperBound)
    return (try? await Task.sleep(for: .microseconds(microseconds))) != nil
}

@discardableResult
func pause(_ milliseconds: Int64) async -> Bool { await pause(milliseconds...milliseconds) }

/// Runs `body` after a delay, at a lower cost than a task that sleeps.
func after(microseconds: Int64, _ body: @escaping @Sendable () -> Void) {
    final class Job {
        let body: () -> Void
        init(_ body: @escaping () -> Void) { self.body = body }
    }
    let job = Unmanaged.passRetained(Job(body)).toOpaque()
    scheduler_post(1000 * microseconds, { Unmanaged<Job>.fromOpaque($0).takeRetainedValue().body() }, job)
}

/// The clocks of one machine.
final class MachineClock: TimeSource, @unchecked Sendable {
    /// By how many milliseconds the wall clock is wrong.
    var wallError: Int64 = 0
    /// How far the monotonic clock had run ahead when it last changed its rate.
    private var lead: Int64 = 0
    private(set) var racingSince: Int64?

    /// How far the clocks have leapt, unless the wall clock has been corrected since.
    var uncorrectedLeap: Int64 { max(0, min(lead, wallError)) }

    let bootIdentity: String? = "simulated"
    var wallMilliseconds: Int64 { SystemTime().wallMilliseconds + wallError + raced }
    var elapsedMilliseconds: Int64 { now + lead + raced }

    private var raced: Int64 { now - (racingSince ?? now) }

    /// Moves both clocks forward, as the migration of a virtual machine can.
    func leap(_ milliseconds: Int64) {
        lead += milliseconds
        wallError += milliseconds
    }

    /// Lets both clocks run at twice the true rate.
    func race() { racingSince = now }

    /// Restores the rate, and corrects the wall clock.
    func repair() {
        lead += raced
        racingSince = nil
        wallError = 0
    }
}
