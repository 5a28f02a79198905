/// Ends sleeps at the nearest tick, so that all periodic work of a process shares one timer.
///
/// A timer of Swift's runtime costs several thread switches, even if it is cancelled. In a process with many idle
/// members, timers would take most of the processor time.
package enum SharedTimer {
    private struct Sleepers {
        /// The actions of the alarms by their numbers, for each tick that has a timer.
        var byTick: [Int64: [UInt64: Alarm.Action]] = [:]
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
        guard let alarm = Alarm(after: milliseconds) else { return try await System.sleep(milliseconds: milliseconds) }
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (sleeper: CheckedContinuation<Void, any Error>) in
                alarm.set { isDue in isDue ? sleeper.resume() : sleeper.resume(throwing: CancellationError()) }
                // The cancellation handler may have run already, and found no action.
                if Task.isCancelled { alarm.cancel() }
            }
        } onCancel: {
            alarm.cancel()
        }
    }

    /// Calls a function at a tick, which needs no task of its own.
    package struct Alarm: Sendable {
        /// A callback that runs exactly once; `isDue` is false if the alarm was cancelled before its tick.
        package typealias Action = @Sendable (_ isDue: Bool) -> Void

        private let tick: Int64
        private let number: UInt64

        /// Returns nil if the time is too short or too long to be rounded to a tick.
        package init?(after milliseconds: Int64) {
            guard let tick = SharedTimer.tick(after: milliseconds, from: System.elapsedMilliseconds) else { return nil }
            self.tick = tick
            number = sleepers.withLock { sleepers in
                sleepers.lastNumber += 1
                return sleepers.lastNumber
            }
        }

        package func set(_ action: @escaping Action) {
            let needsTimer = sleepers.withLock { sleepers in
                defer { sleepers.byTick[tick, default: [:]][number] = action }
                return sleepers.byTick[tick] == nil
            }
            guard needsTimer else { return }
            Task.detached { [tick] in
                // Nothing cancels this task.
                try? await System.sleep(milliseconds: tick - System.elapsedMilliseconds)
                for action in (sleepers.withLock { $0.byTick.removeValue(forKey: tick) } ?? [:]).values { action(true) }
            }
        }

        package func cancel() { sleepers.withLock { $0.byTick[tick]?.removeValue(forKey: number) }?(false) }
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
