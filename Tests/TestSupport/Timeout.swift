public import Testing

/// Fails and cancels a test case that hangs.
///
/// Swift Testing's own time limit includes the time that a case is queued in `ConcurrencyLimit`, so a quick test could
/// time out before it starts. `ConcurrencyLimit` therefore starts this timeout when it admits the case. The timeout has
/// no effect in a suite without that trait.
public struct Timeout: SuiteTrait, TestTrait {
    fileprivate let duration: Duration

    /// The timeout of a suite applies to each of its test cases.
    public var isRecursive: Bool { true }

    /// Runs a case of `test` under the shortest timeout among its traits, if there is one.
    static func enforce(for test: Test, on body: @Sendable @concurrent () async throws -> Void) async throws {
        guard let duration = test.traits.compactMap({ ($0 as? Self)?.duration }).min() else { return try await body() }
        try await withoutActuallyEscaping(body) { body in
            try await withThrowingTaskGroup { group in
                group.addTask { try await body() }
                group.addTask {
                    try await Task.sleep(for: duration)
                    Issue.record("The test did not finish within \(duration).", sourceLocation: test.sourceLocation)
                }
                defer { group.cancelAll() }
                try await group.next()
            }
        }
    }
}

extension Trait where Self == Timeout {
    /// Fails a test case that runs for longer than `minutes`.
    ///
    /// With `HOLDFAST_THOROUGH=1`, tests run more iterations, so the timeout is 30 minutes longer.
    public static func timeout(minutes: Int) -> Self {
        Self(duration: .seconds(60 * Rounds.count(minutes, thorough: minutes + 30)))
    }
}
