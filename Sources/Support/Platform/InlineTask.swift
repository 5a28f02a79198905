// Unsafe: the handle of a task is valid only while that task runs, so the task itself removes it before it ends.

/// A child task that starts on its parent's thread, and that any thread can cancel even before it first suspends.
///
/// `Task.immediate` returns its handle only at the first suspension, which is too late for work that blocks.
@safe package final class InlineTask: Sendable {
    /// `@unchecked`, because the compiler cannot verify that the handle is used only while its task runs.
    @safe private struct State: @unchecked Sendable {
        var task: UnsafeCurrentTask?
        var isCancelled = false
    }

    private let state = Lock(State())

    package init() {}

    package func cancel() {
        state.withLock { state in
            state.isCancelled = true
            unsafe state.task?.cancel()
        }
    }

    /// Runs `body` as the child task, and returns its error, if any; each instance runs only one task.
    package func run(_ body: @escaping @Sendable () async throws -> Void) async -> (any Error)? {
        await withTaskGroup(of: (any Error)?.self) { group in
            group.addImmediateTask { [state] in
                unsafe withUnsafeCurrentTask { task in
                    state.withLock { state in
                        unsafe state.task = task
                        if state.isCancelled { unsafe task?.cancel() }
                    }
                }
                defer { state.withLock { unsafe $0.task = nil } }
                do { try await body() } catch { return error }
                return nil
            }
            return await group.next() ?? nil
        }
    }
}
