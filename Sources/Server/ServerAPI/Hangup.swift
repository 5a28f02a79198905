private import HoldfastCore
private import HoldfastPlatform

/// Tells the requests of a connection that the client has closed it, or at least its own side.
///
/// TCP does not distinguish the two, so only waits and searches are cut short, and every request gets a response.
package final class Hangup: Sendable {
    private let hasHappened = Lock(false)
    private let changes = QueueSignal()

    package init() {}

    package func signal() {
        hasHappened.withLock { $0 = true }
        changes.wakeAll()
    }

    var isSignalled: Bool { hasHappened.withLock { $0 } }

    /// Runs `body`, and cancels it when the client hangs up.
    func interrupting<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) async throws -> Value {
        try await cancelling(body) { [self] in
            let version = changes.version(of: nil)
            if !isSignalled { await changes.wait(for: nil, after: version) }
        }
    }
}

/// Runs `body`, cancels it once `trigger` has returned, and returns its result in either case.
func cancelling<Value: Sendable>(
    _ body: @escaping @Sendable () async throws -> Value,
    after trigger: @escaping @Sendable () async -> Void
) async throws -> Value {
    try await withThrowingTaskGroup(of: Value?.self) { group in
        group.addTask { try await body() }
        group.addTask {
            await trigger()
            return nil
        }
        while let result = try await group.next() {
            group.cancelAll()
            if let result { return result }
        }
        preconditionFailure("the body has neither returned nor thrown")
    }
}
