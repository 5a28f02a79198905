private import Dispatch
internal import HoldfastCore
private import HoldfastPlatform

/// Runs asynchronous work for the host's threads, which block meanwhile.
final class BlockingTasks: Sendable {
    /// The tasks in progress; nil after ``cancel()``.
    private let tasks = Lock<Set<Task<Void, Never>>?>([])

    func run<Value: Sendable>(_ body: @escaping @Sendable () async throws(HoldfastError) -> Value)
        throws(HoldfastError) -> Value
    {
        let result = Lock<Result<Value, HoldfastError>?>(nil)
        let done = DispatchSemaphore(value: 0)
        let task = Task {
            do throws(HoldfastError) {
                let value = try await body()
                result.withLock { $0 = .success(value) }
            } catch {
                result.withLock { $0 = .failure(error) }
            }
            done.signal()
        }
        if tasks.withLock({ $0?.insert(task) }) == nil { task.cancel() }
        done.wait()
        tasks.withLock { _ = $0?.remove(task) }
        guard let result = result.withLock({ $0 }) else { preconditionFailure("a task has ended without a result") }
        return try result.get()
    }

    /// Cancels the current tasks, and all later ones.
    func cancel() {
        for task in tasks.withLock({ $0.take() }) ?? [] { task.cancel() }
    }
}
