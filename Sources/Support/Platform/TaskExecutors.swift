private import Synchronization

/// Runs the steps of tasks where a function takes them, such as an event loop's `execute`.
public final class HandedExecutor: TaskExecutor {
    private let execute: @Sendable (@escaping @Sendable () -> Void) -> Void

    /// Creates an executor.
    public init(_ execute: @escaping @Sendable (@escaping @Sendable () -> Void) -> Void) { self.execute = execute }

    /// Hands over one step of a task.
    public func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        execute { unsafe job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}

extension HandedExecutor {
    /// An executor for the requests of a server on one event loop, whose appends share their syncs.
    public static func forRequests(_ execute: @escaping @Sendable (@escaping @Sendable () -> Void) -> Void) -> Self {
        let queued = Atomic(0)
        return Self { job in
            queued.add(1, ordering: .relaxed)
            execute { WaitingRequests.behind(queued.subtract(1, ordering: .relaxed).newValue, run: job) }
        }
    }
}

extension Task where Failure == Never {
    /// Starts a task on the executor that the current task prefers; `Task.init` would use the global one.
    @discardableResult
    public static func here(_ operation: sending @escaping () async -> Success) -> Task {
        let executor = unsafe withUnsafeCurrentTask { unsafe $0?.unownedTaskExecutor?.asTaskExecutor() }
        return Task(executorPreference: executor, operation: operation)
    }
}
