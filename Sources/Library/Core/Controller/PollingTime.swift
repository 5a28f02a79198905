private import HoldfastPlatform

extension TimeSource {
    /// A time source for polling: a sleep or a deadline ends when either this source or the system's clock reaches it.
    ///
    /// Use it for loops that poll or retry. What they wait for can happen while a test has stopped the clock. Never use
    /// it to wait for a lease to expire, because that wait must not end early.
    package var polling: any TimeSource { self is SystemTime || self is PollingTime ? self : PollingTime(source: self) }
}

/// A time source whose sleeps end on the clock of another source or on the system's, whichever comes first.
package struct PollingTime: TimeSource {
    /// Whether the current sleep also ends on the system's clock, so that a test need not advance its clock for it.
    ///
    /// As a task-local value, it reaches a `ManualTime` even through a source that wraps it.
    @TaskLocal package static var isPolling = false

    let source: any TimeSource

    package var wallMilliseconds: Int64 { source.wallMilliseconds }
    package var elapsedMilliseconds: Int64 { source.elapsedMilliseconds }

    package func sleep(milliseconds: Int64) async throws {
        _ = try await SystemTime().run(within: milliseconds) {
            try await Self.$isPolling.withValue(true) { try await source.sleep(milliseconds: milliseconds) }
        }
    }
}

/// Measures the time since its creation; for a ``PollingTime``, on whichever of the two clocks has advanced more.
package struct Stopwatch: Sendable {
    private let time: any TimeSource
    private let start: Int64
    private let systemStart: Int64?

    package init(_ time: any TimeSource) {
        self.time = time
        start = time.elapsedMilliseconds
        systemStart = type(of: time) == PollingTime.self ? System.elapsedMilliseconds : nil
    }

    package var milliseconds: Int64 {
        max(time.elapsedMilliseconds - start, systemStart.map { System.elapsedMilliseconds - $0 } ?? 0)
    }
}

/// The end of a timeout or of a pause, as a ``Stopwatch`` measures it.
package struct Deadline: Sendable {
    private let stopwatch: Stopwatch
    private let duration: Int64

    package init(after milliseconds: Int64, on time: any TimeSource) {
        stopwatch = Stopwatch(time)
        duration = max(0, milliseconds)
    }

    /// Negative once the deadline has passed.
    package var millisecondsLeft: Int64 { duration - stopwatch.milliseconds }

    package var isReached: Bool { millisecondsLeft <= 0 }
}
