private import HoldfastCore
private import HoldfastPlatform
internal import HoldfastServerCore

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
