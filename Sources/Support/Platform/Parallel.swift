private import Dispatch

/// Computes values on several threads at the same time.
@usableFromInline package enum Parallel {
    /// The number of helper threads that are available, shared by all calls in the process.
    ///
    /// The total is half of the processors, and at most four, so that concurrent calls do not starve the application.
    private static let free = Lock(min(System.processors / 2, 4))

    /// The values of `body` for each index below `count`, in order.
    ///
    /// The calling thread takes part, so it never waits for a free thread.
    @inlinable package static func map<Value: Sendable>(_ count: Int, _ body: @Sendable (Int) -> Value) -> [Value] {
        let values = Lock([Value?](repeating: nil, count: count))
        run(count) { index in
            let value = body(index)
            values.withLock { $0[index] = value }
        }
        return values.withLock { $0.compactMap { $0 } }
    }

    @usableFromInline static func run(_ count: Int, _ body: @Sendable (Int) -> Void) {
        let helpers = free.withLock { free in
            let taken = max(0, min(free, count - 1))
            free -= taken
            return taken
        }
        guard helpers > 0 else { return (0..<count).forEach(body) }
        defer { free.withLock { $0 += helpers } }
        let next = Lock(0)
        DispatchQueue.concurrentPerform(iterations: helpers + 1) { _ in
            while true {
                let index = next.withLock { next in
                    next += 1
                    return next - 1
                }
                guard index < count else { return }
                body(index)
            }
        }
    }
}
