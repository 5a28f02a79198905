private import Synchronization

/// A task executor that passes each job to a closure, such as an event loop's `execute`.
package final class ClosureExecutor: TaskExecutor {
    private let execute: @Sendable (@escaping @Sendable () -> Void) -> Void

    /// Creates an executor from a closure, which must run each job that it is given exactly once.
    package init(_ execute: @escaping @Sendable (@escaping @Sendable () -> Void) -> Void) { self.execute = execute }

    /// Passes a job to the closure.
    package func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        execute { unsafe job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}

extension ClosureExecutor {
    /// Creates an executor for a server that handles its requests on one event loop.
    ///
    /// The executor counts the jobs that are queued on the loop. While other jobs are waiting, an append does not run
    /// its transaction on the loop's thread, so that concurrent appends can share one sync through group commit.
    package static func forRequests(_ execute: @escaping @Sendable (@escaping @Sendable () -> Void) -> Void) -> Self {
        let queued = Atomic(0)
        return Self { job in
            queued.add(1, ordering: .relaxed)
            execute { WaitingRequests.withQueueDepth(queued.subtract(1, ordering: .relaxed).newValue, run: job) }
        }
    }
}

extension Task where Failure == Never {
    /// Starts a task on the executor that the current task prefers; `Task.init` would use the global one.
    @discardableResult
    package static func onPreferredExecutor(_ operation: sending @escaping () async -> Success) -> Task {
        let executor = unsafe withUnsafeCurrentTask { unsafe $0?.unownedTaskExecutor?.asTaskExecutor() }
        return Task(executorPreference: executor, operation: operation)
    }
}
