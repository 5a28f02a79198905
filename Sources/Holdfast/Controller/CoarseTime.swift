private import HoldfastPlatform

extension TimeSource {
    /// A time source for periodic work, whose sleeps may end a quarter of a second early or late.
    ///
    /// Never use it for the deadline of a lease or of a proposal. Only the system's clock is rounded, so a test's clock
    /// stays exact.
    package var coarse: any TimeSource { self is SystemTime ? CoarseTime() : self }

    /// Sleeps for exactly this long, but needs no timer of its own if the task is cancelled well before the end.
    package func sleepUntilUnlikelyTimeout(milliseconds: Int64) async throws {
        guard self is SystemTime else { return try await sleep(milliseconds: milliseconds) }
        let end = elapsedMilliseconds + milliseconds
        try await coarse.sleep(milliseconds: milliseconds - CoarseTime.tickMilliseconds)
        try await sleep(milliseconds: end - elapsedMilliseconds)
    }
}

/// The system's clock, with sleeps that end at the nearest tick; all of a process's sleeps share that tick's timer.
///
/// A timer of Swift's runtime costs several thread switches, even if it is cancelled. In a process with many idle
/// members, timers would take most of the processor time.
package struct CoarseTime: TimeSource {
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

    package init() {}

    package var wallMilliseconds: Int64 { System.wallMilliseconds }
    package var elapsedMilliseconds: Int64 { System.elapsedMilliseconds }

    /// The time of the tick that ends a sleep; nil if the sleep is exact.
    static func tick(after milliseconds: Int64, from now: Int64) -> Int64? {
        guard (tickMilliseconds...sleepMillisecondsMax).contains(milliseconds) else { return nil }
        return (now + milliseconds + tickMilliseconds / 2) / tickMilliseconds * tickMilliseconds
    }

    package func sleep(milliseconds: Int64) async throws {
        guard let tick = Self.tick(after: milliseconds, from: elapsedMilliseconds) else {
            return try await SystemTime().sleep(milliseconds: milliseconds)
        }
        let number = Self.sleepers.withLock { sleepers in
            sleepers.lastNumber += 1
            return sleepers.lastNumber
        }
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { Self.add($0, number: number, to: tick) }
        } onCancel: {
            Self.sleepers.withLock { $0.byTick[tick]?.removeValue(forKey: number) }?.resume(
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
            try? await SystemTime().sleep(milliseconds: tick - System.elapsedMilliseconds)
            for sleeper in (sleepers.withLock { $0.byTick.removeValue(forKey: tick) } ?? [:]).values {
                sleeper.resume()
            }
        }
    }
}
