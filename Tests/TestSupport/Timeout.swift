public import Testing

/// Fails and cancels a test case that hangs.
///
/// Swift Testing's own time limit includes the wait for a slot of `ConcurrencyLimit`, so a quick test would fail behind
/// the slow cases of another suite. Therefore `ConcurrencyLimit` enforces this timeout, once the case has its slot.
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
    /// Fails a test case that runs for longer than this.
    ///
    /// A thorough run has more rounds, so it gets 30 minutes more.
    public static func timeout(minutes: Int) -> Self {
        Self(duration: .seconds(60 * Rounds.count(minutes, thorough: minutes + 30)))
    }
}
