private import Dispatch

/// Runs jobs that may block on a disk, on a limited number of threads that no other work waits for.
///
/// A concurrent dispatch queue would use the process's shared pool, which has about one thread for each processor and
/// also runs Swift's tasks. One disk that hangs would then stop everything. A serial queue gets a thread of its own.
package final class BlockingPool: Sendable {
    package typealias Job = @Sendable () -> Void

    private struct State {
        var idle: [DispatchQueue]
        var waiting: [Job] = []
    }

    private let state: Lock<State>

    package init(label: String, threadsMax: Int) {
        state = Lock(State(idle: (0..<threadsMax).map { _ in DispatchQueue(label: label) }))
    }

    package func run(_ job: @escaping Job) {
        let queue = state.withLock { state in
            if state.idle.isEmpty { state.waiting.append(job) }
            return state.idle.popLast()
        }
        guard let queue else { return }
        queue.async { [self] in
            var next: Job? = job
            while let job = next {
                job()
                next = state.withLock { state in
                    guard state.waiting.isEmpty else { return state.waiting.removeFirst() }
                    state.idle.append(queue)
                    return nil
                }
            }
        }
    }
}
