private import HoldfastCore
private import HoldfastPlatform

/// The graceful shutdown of a node, which its parts observe and can delay.
///
/// ``run(delayMilliseconds:watching:)`` steps through the phases. Only afterwards does the node cancel its tasks, which
/// gives up the leadership and closes the store, so requests and sends in flight can use both until they have finished.
package final class Shutdown: Sendable {
    package enum Phase: Comparable, Sendable {
        case running
        /// `/ready` fails, but the node still serves everything, because load balancers take time to notice.
        case announced
        /// The node accepts no connections and starts no sends. Work that has begun may finish, and long polls return.
        case draining
        /// The time is up, and the remaining requests are cancelled.
        case overdue
    }

    /// The minimum time that requests and sends in flight get to finish.
    package static let graceMilliseconds: Int64 = 5000
    /// Without health checks, the clients are assumed to have left once they have sent nothing for this long.
    package static let quietMilliseconds: Int64 = 500

    private struct State {
        var phase = Phase.running
        /// The number of calls to `delaying` that have not returned.
        var delays = 0
    }

    private let state = Lock(State())
    private let changes = QueueSignal()

    package init() {}

    package var phase: Phase { state.withLock { $0.phase } }

    /// Announces the shutdown, drains the node, and returns once no work delays it any more.
    ///
    /// `delayMilliseconds`: The longest time for which the node goes on serving while `requests` may still arrive.
    package func run(delayMilliseconds: Int64, watching requests: RequestMetrics) async {
        let drainsAt = System.elapsedMilliseconds + delayMilliseconds
        change { $0.phase = .announced }
        // A load balancer sends requests until enough of its checks have failed, even after a pause in the traffic. A
        // request that arrives just as the node closes its connection would fail.
        if requests.hasReportedReady(within: delayMilliseconds) {
            try? await Task.sleep(for: .milliseconds(delayMilliseconds))
        }
        while let idle = requests.idleMilliseconds, !Task.isCancelled {
            let pause = min(Self.quietMilliseconds - idle, drainsAt - System.elapsedMilliseconds)
            guard pause > 0 else { break }
            try? await Task.sleep(for: .milliseconds(pause))
        }
        change { $0.phase = .draining }
        _ = await withTimeout(milliseconds: drainsAt + Self.graceMilliseconds - System.elapsedMilliseconds) {
            () -> Void? in
            await self.wait { $0.delays == 0 }
        }
        change { $0.phase = .overdue }
        await wait { $0.delays == 0 }
    }

    /// Runs `work`, for which the shutdown waits.
    ///
    /// `stop` is called once: when `phase` begins, when the task is cancelled, or else after `work`.
    package func delaying<Value>(
        stoppingAt phase: Phase,
        with stop: @escaping @Sendable () -> Void,
        _ work: () async throws -> Value
    ) async rethrows -> Value {
        change { $0.delays += 1 }
        defer { change { $0.delays -= 1 } }
        async let _: Void = {
            await self.wait { $0.phase >= phase }
            stop()
        }()
        return try await work()
    }

    /// Runs `body`, such as a long poll, and cancels it when the node begins to drain.
    package func interrupting<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) async throws
        -> Value
    {
        try await cancelling(body) { await self.wait { $0.phase >= .draining } }
    }

    private func change(_ body: (inout State) -> Void) {
        state.withLock { body(&$0) }
        changes.wakeAll()
    }

    /// Returns once the condition holds, or the task is cancelled.
    private func wait(until condition: (State) -> Bool) async {
        while !Task.isCancelled {
            let version = changes.version(of: nil)
            if condition(state.withLock { $0 }) { return }
            await changes.wait(for: nil, after: version)
        }
    }
}
