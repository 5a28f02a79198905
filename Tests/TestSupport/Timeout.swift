import Foundation
private import HoldfastPlatform
public import Testing

/// Fails and cancels a test case that hangs, and kills its processes.
///
/// Swift Testing's own time limit includes the time that a case is queued in `ConcurrencyLimit`, so a quick test could
/// time out before it starts. `ConcurrencyLimit` therefore starts this timeout when it admits the case. The timeout has
/// no effect in a suite without that trait.
public struct Timeout: SuiteTrait, TestTrait {
    /// The error of a test case that has timed out.
    package struct Expired: Error, CustomStringConvertible {
        package let description: String
    }

    /// The timeout of a test without this trait.
    static let standard = Self(minutes: 10)
    /// How long a test may take to return after it was cancelled.
    private static let graceSeconds = 60.0

    fileprivate let minutes: Int

    /// The timeout of a suite applies to each of its test cases.
    public var isRecursive: Bool { true }

    var duration: Duration {
        .seconds(60 * (Rounds.setting("HOLDFAST_TIMEOUT_MINUTES") ?? Rounds.count(minutes, thorough: minutes + 30)))
    }

    /// The shortest timeout among the traits of a test.
    static func duration(of test: Test) -> Duration {
        test.traits.compactMap { ($0 as? Self)?.duration }.min() ?? standard.duration
    }

    /// Runs a test case with a ``ProcessOwner`` of its own, and throws ``Expired`` if it takes longer than `duration`.
    package static func enforce(
        _ duration: Duration,
        name: String,
        on body: @Sendable @concurrent () async throws -> Void
    ) async throws {
        let (owner, finished, hasExpired) = (ProcessOwner(), DispatchSemaphore(value: 0), Lock(false))
        let alarm = AsyncStream<Void>.makeStream()
        let message = "\(name) did not finish within \(duration). For a long run, set HOLDFAST_TIMEOUT_MINUTES."
        // The timer needs a thread, because tests that wait for processes can block the whole cooperative pool.
        Thread.detachNewThread {
            guard finished.wait(timeout: .now() + duration / .seconds(1)) == .timedOut else { return }
            hasExpired.withLock { $0 = true }
            owner.close()
            alarm.continuation.finish()
            // Nothing can interrupt a deadlock or an exit test, so end the run.
            if finished.wait(timeout: .now() + graceSeconds) == .timedOut { fatalError(message) }
        }
        let result = await withoutActuallyEscaping(body) { body in
            await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask { try await owner.run { try await body() } }
                group.addTask { for await _ in alarm.stream {} }
                defer { group.cancelAll() }
                return await group.nextResult()
            }
        }
        finished.signal()
        if hasExpired.withLock({ $0 }) { throw Expired(description: message) }
        try result?.get()
    }
}

extension Trait where Self == Timeout {
    /// Fails a test case that runs for longer than `minutes`, instead of the usual ten.
    ///
    /// With `HOLDFAST_THOROUGH=1`, tests run more iterations, so the timeout is 30 minutes longer.
    /// `HOLDFAST_TIMEOUT_MINUTES` replaces all timeouts.
    public static func timeout(minutes: Int) -> Self { Self(minutes: minutes) }
}
