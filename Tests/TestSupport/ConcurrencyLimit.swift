private import Platform
public import Testing

/// Limits how many tests run at the same time.
///
/// Swift Testing starts all tests at once. Tests that open stores or start processes then compete for the processors
/// and for the few threads of the cooperative pool, so each takes as long as the whole run and misses its timeouts.
public struct ConcurrencyLimit: SuiteTrait, TestTrait, TestScoping {
    /// A semaphore from which a task can take several slots, and which serves tasks in order of arrival.
    private struct Pool {
        private let turnstile = AsyncSemaphore(1)
        private let slots = AsyncSemaphore(System.processors)

        func with(_ count: Int, _ body: () async throws -> Void) async throws {
            var taken = 0
            defer { for _ in 0..<taken { slots.give() } }
            try await turnstile.with {
                while taken < count {
                    try await slots.take()
                    taken += 1
                }
            }
            try await body()
        }
    }

    // There are two pools, because a test's reported duration includes the wait in its own scope. So the long wait is
    // that of the suite. The second pool limits the test cases of the suites that have been admitted.
    private static let suites = Pool()
    private static let cases = Pool()

    /// The number of slots that a test takes; there is one slot per processor.
    fileprivate let weight: Int

    /// The limit of a suite applies to each of its tests.
    public var isRecursive: Bool { true }

    /// Provides a scope for the suite, and one for each test case.
    public func scopeProvider(for test: Test, testCase: Test.Case?) -> Self? {
        test.isSuite || testCase != nil ? self : nil
    }

    /// Runs the test when enough slots are free, and only then starts its `Timeout`.
    @concurrent public func provideScope(
        for test: Test,
        testCase: Test.Case?,
        performing function: @Sendable @concurrent () async throws -> Void
    ) async throws {
        if test.isSuite {
            try await Self.suites.with(weight) { try await ProcessOwner().run { try await function() } }
        } else {
            try await Self.cases.with(weight) {
                let start = ContinuousClock.now
                defer { Self.record(start.duration(to: .now), of: test) }
                try await Timeout.enforce(Timeout.duration(of: test), name: "\(test.id)", on: function)
            }
        }
    }

    /// Records how long a test case ran, without its wait for a slot, for `Tools/test-report`.
    private static func record(_ duration: Duration, of test: Test) {
        guard let path = System.variable("HOLDFAST_TEST_DURATIONS") else { return }
        try? File(appendingTo: path).write(Array("\(duration / .seconds(1)) \(test.id)\n".utf8))
    }
}

extension Trait where Self == ConcurrencyLimit {
    /// Runs at most one test per processor.
    public static var throttled: Self { Self(weight: 1) }

    /// Runs each test alone, for suites whose servers have short timeouts.
    public static var exclusive: Self { Self(weight: System.processors) }
}
