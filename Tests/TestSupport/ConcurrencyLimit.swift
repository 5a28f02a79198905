private import HoldfastPlatform
public import Testing

/// Limits how many tests run at the same time.
///
/// Swift Testing starts all tests at once. Tests that open stores or start processes then compete for the processors
/// and for the few threads of the cooperative pool, so each takes as long as the whole run and misses its timeouts.
public struct ConcurrencyLimit: SuiteTrait, TestTrait, TestScoping {
    fileprivate enum Kind { case throttled, withServers, exclusive }

    /// Admits tasks of one kind at a time, so that a test whose servers have short timeouts never runs beside one that
    /// keeps the processors busy.
    private actor Pool {
        private var running: (kind: Kind, count: Int) = (.throttled, 0)
        private var waiting: [(kind: Kind, continuation: CheckedContinuation<Void, Never>)] = []

        private static func capacity(for kind: Kind) -> Int {
            switch kind {
            case .throttled: System.processors
            case .withServers: System.processors + 1
            case .exclusive: 1
            }
        }

        nonisolated func with(_ kind: Kind, _ body: () async throws -> Void) async throws {
            await enter(kind)
            var failure: (any Error)?
            do { try await body() } catch { failure = error }
            await leave()
            if let failure { throw failure }
        }

        private func enter(_ kind: Kind) async {
            await withCheckedContinuation { continuation in
                waiting.append((kind, continuation))
                admit()
            }
        }

        private func leave() {
            running.count -= 1
            admit()
        }

        /// The kind changes only when no task of the running kind is left, which keeps all slots in use until then.
        private func admit() {
            if running.count == 0, !waiting.contains(where: { $0.kind == running.kind }), let first = waiting.first {
                running.kind = first.kind
            }
            while running.count < Self.capacity(for: running.kind),
                let next = waiting.firstIndex(where: { $0.kind == running.kind })
            {
                running.count += 1
                waiting.remove(at: next).continuation.resume()
            }
        }
    }

    // There are two pools, because a test's reported duration includes the wait in its own scope. So the long wait is
    // that of the suite. The second pool limits the test cases of the suites that have been admitted.
    private static let suites = Pool()
    private static let cases = Pool()

    fileprivate let kind: Kind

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
            try await Self.suites.with(kind) { try await ProcessOwner().run { try await function() } }
        } else {
            try await Self.cases.with(kind) {
                let start = ContinuousClock.now
                defer { Self.record(start.duration(to: .now), of: test) }
                try await Timeout.enforce(Timeout.duration(of: test), name: "\(test.id)", on: function)
            }
        }
    }

    /// Records how long a test case ran, without its wait for a slot, for `Tools/run-tests`.
    private static func record(_ duration: Duration, of test: Test) {
        guard let path = System.variable("HOLDFAST_TEST_DURATIONS") else { return }
        try? File(appendingTo: path).write(Array("\(duration / .seconds(1)) \(test.id)\n".utf8))
    }
}

extension Trait where Self == ConcurrencyLimit {
    /// Runs at most one test per processor.
    public static var throttled: Self { Self(kind: .throttled) }

    /// Runs a few tests at a time, and only beside each other, for suites that mostly wait for servers with short
    /// timeouts.
    public static var withServers: Self { Self(kind: .withServers) }

    /// Runs each test alone, for suites that block the threads of the cooperative pool.
    public static var exclusive: Self { Self(kind: .exclusive) }
}
