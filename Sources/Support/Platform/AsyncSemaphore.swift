/// A counting semaphore for tasks, which serves waiters in FIFO order.
package final class AsyncSemaphore: Sendable {
    private struct State {
        var free: Int
        var tickets: UInt64 = 0
        /// The waiting tasks, keyed by a ticket number that identifies each wait; served and cancelled ones are
        /// removed.
        var waiting: [UInt64: CheckedContinuation<Void, any Error>] = [:]
        /// The ticket numbers in arrival order; those before the index `first` have already been dequeued.
        var order: [UInt64] = []
        var first = 0

        mutating func next() -> CheckedContinuation<Void, any Error>? {
            while first < order.count {
                first += 1
                if let waiter = waiting.removeValue(forKey: order[first - 1]) { return waiter }
            }
            order.removeAll(keepingCapacity: true)
            first = 0
            return nil
        }
    }

    private let state: Lock<State>

    package init(_ count: Int) {
        precondition(count > 0, "\(count) slots")
        state = Lock(State(free: count))
    }

    /// Runs `body` while holding a slot.
    ///
    /// - Throws: `CancellationError` if the task is cancelled while it waits, and errors of `body`.
    package func with<Result>(_ body: () async throws -> Result) async throws -> Result {
        try await acquire()
        defer { release() }
        return try await body()
    }

    /// Takes a slot if that needs no wait.
    package func acquireIfFree() -> Bool {
        state.withLock { state in
            guard state.free > 0 else { return false }
            state.free -= 1
            return true
        }
    }

    /// Takes a slot, which ``release()`` releases.
    ///
    /// - Throws: `CancellationError` if the task is cancelled while it waits.
    package func acquire() async throws {
        let ticket: UInt64? = state.withLock { state in
            guard state.free == 0 else {
                state.free -= 1
                return nil
            }
            state.tickets += 1
            return state.tickets
        }
        guard let ticket else { return }
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (waiter: CheckedContinuation<Void, any Error>) in
                let outcome = state.withLock { state -> Result<Void, any Error>? in
                    if Task.isCancelled { return .failure(CancellationError()) }
                    // A slot may have become free since the first check.
                    if state.free > 0 {
                        state.free -= 1
                        return .success(())
                    }
                    state.waiting[ticket] = waiter
                    state.order.append(ticket)
                    return nil
                }
                if let outcome { waiter.resume(with: outcome) }
            }
        } onCancel: {
            let waiter = state.withLock { $0.waiting.removeValue(forKey: ticket) }
            waiter?.resume(throwing: CancellationError())
        }
    }

    /// Releases a slot, and gives it to the task that has waited longest.
    package func release() {
        let waiter = state.withLock { state -> CheckedContinuation<Void, any Error>? in
            if let waiter = state.next() { return waiter }
            state.free += 1
            return nil
        }
        waiter?.resume()
    }
}
