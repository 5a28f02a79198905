// Unsafe: nothing checks that each task is woken exactly once, so each use must ensure it. `CheckedContinuation` checks
// it, but each wait then takes an allocation and several atomic operations, which slows many concurrent appends.

/// A suspended task that waits for a value; unlike `CheckedContinuation`, it does not check for a single resumption.
@safe @usableFromInline package struct WaitingTask<Value: Sendable>: Sendable {
    @usableFromInline let continuation: UnsafeContinuation<Value, Never>

    @usableFromInline init(_ continuation: UnsafeContinuation<Value, Never>) {
        unsafe self.continuation = continuation
    }

    /// Suspends the current task until ``wake(with:)`` is called, and returns the value that was passed to it.
    ///
    /// `body`: Receives the suspended task, and must arrange for it to be woken exactly once, which may happen before
    /// `body` returns.
    @inlinable package static func wait(_ body: (Self) -> Void) async -> Value {
        unsafe await withUnsafeContinuation { unsafe body(Self($0)) }
    }

    /// Resumes the task; call it exactly once.
    @inlinable package func wake(with value: sending Value) { unsafe continuation.resume(returning: value) }
}
