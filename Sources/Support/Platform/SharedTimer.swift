/// Ends sleeps at the nearest tick, so that all periodic work of a process shares one timer.
///
/// A timer of Swift's runtime costs several thread switches, even if it is cancelled. In a process with many idle
/// members, timers would take most of the processor time.
package enum SharedTimer {
    private struct Sleepers {
        /// The sleeping tasks by their numbers, for each tick that has a timer.
        var byTick: [Int64: [UInt64: CheckedContinuation<Void, any Error>]] = [:]
        var lastNumber: UInt64 = 0
    }

    /// The interval between two ticks; shorter sleeps are exact, and have timers of their own.
    package static let tickMilliseconds: Int64 = 500
    /// Longer sleeps are exact too, because they are rare.
    private static let sleepMillisecondsMax: Int64 = 60_000
    private static let sleepers = Lock(Sleepers())

    /// The time of the tick that ends a sleep; nil if the sleep is exact.
    package static func tick(after milliseconds: Int64, from now: Int64) -> Int64? {
        guard (tickMilliseconds...sleepMillisecondsMax).contains(milliseconds) else { return nil }
        return (now + milliseconds + tickMilliseconds / 2) / tickMilliseconds * tickMilliseconds
    }

    package static func sleep(milliseconds: Int64) async throws {
        guard let tick = tick(after: milliseconds, from: System.elapsedMilliseconds) else {
            return try await System.sleep(milliseconds: milliseconds)
        }
        let number = sleepers.withLock { sleepers in
            sleepers.lastNumber += 1
            return sleepers.lastNumber
        }
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { add($0, number: number, to: tick) }
        } onCancel: {
            sleepers.withLock { $0.byTick[tick]?.removeValue(forKey: number) }?.resume(
                throwing: CancellationError()
            )
        }
    }

    private static func add(_ sleeper: CheckedContinuation<Void, any Error>, number: UInt64, to tick: Int64) {
        let (isCancelled, needsTimer) = sleepers.withLock { sleepers in
            // The cancellation handler has then run already, and found no sleeper.
            guard !Task.isCancelled else { return (true, false) }
            let needsTimer = sleepers.byTick[tick] == nil
            sleepers.byTick[tick, default: [:]][number] = sleeper
            return (false, needsTimer)
        }
        if isCancelled { sleeper.resume(throwing: CancellationError()) }
        guard needsTimer else { return }
        Task.detached {
            // Nothing cancels this task.
            try? await System.sleep(milliseconds: tick - System.elapsedMilliseconds)
            for sleeper in (sleepers.withLock { $0.byTick.removeValue(forKey: tick) } ?? [:]).values {
                sleeper.resume()
            }
        }
    }
}

extension System {
    /// Suspends the task for at least this long.
    package static func sleep(milliseconds: Int64) async throws {
        // Swift's runtime frees the timer of a cancelled sleep only at its deadline, and never if the deadline
        // overflows. Most timeouts are cancelled, so sleep in steps of one minute to free their timers promptly.
        var left = max(0, milliseconds)
        repeat {
            let step = min(left, 60_000)
            try await Task.sleep(for: .milliseconds(step))
            left -= step
        } while left > 0
    }
}
