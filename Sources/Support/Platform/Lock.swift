// Unsafe: a pthread mutex needs a fixed address; its memory is freed in `deinit`. The value is also stored behind a
// pointer. As a stored property, it would get Swift's run-time exclusivity checks, which the mutex makes redundant.

private import Glibc

/// A value that only one thread at a time can access, protected by a `pthread_mutex_t`.
///
/// The thread sanitizer does not model the standard library's `Mutex`, which hands over a contended lock inside the
/// kernel. The resulting false reports would hide real data races. It does model pthread mutexes.
///
/// `@unchecked`, because the compiler cannot verify that the value is used only in ``withLock(_:)``.
@safe @usableFromInline package final class Lock<Value: Sendable>: @unchecked Sendable {
    private let mutex: UnsafeMutablePointer<pthread_mutex_t>
    @usableFromInline let value: UnsafeMutablePointer<Value>

    @usableFromInline package init(_ value: Value) {
        unsafe mutex = .allocate(capacity: 1)
        unsafe mutex.initialize(to: pthread_mutex_t())
        var attributes = pthread_mutexattr_t()
        unsafe pthread_mutexattr_init(&attributes)
        defer { unsafe pthread_mutexattr_destroy(&attributes) }
        // Critical sections are short, so spin briefly before sleeping.
        unsafe pthread_mutexattr_settype(&attributes, Int32(PTHREAD_MUTEX_ADAPTIVE_NP))
        let status = unsafe pthread_mutex_init(mutex, &attributes)
        precondition(status == 0, "pthread_mutex_init gave \(status)")
        unsafe self.value = .allocate(capacity: 1)
        unsafe self.value.initialize(to: value)
    }

    deinit {
        unsafe pthread_mutex_destroy(mutex)
        unsafe mutex.deallocate()
        unsafe value.deinitialize(count: 1)
        unsafe value.deallocate()
    }

    /// Takes the lock until ``release()``, for critical sections that span two calls, such as those around a fork.
    @usableFromInline func hold() {
        let status = unsafe pthread_mutex_lock(mutex)
        precondition(status == 0, "pthread_mutex_lock gave \(status)")
    }

    /// Releases the lock taken by ``hold()``; call it on the thread that took the lock, or in the child that it forked.
    @usableFromInline func release() { unsafe pthread_mutex_unlock(mutex) }

    /// Calls `body` with exclusive access to the value.
    ///
    /// `body` must not take the same lock again.
    @inlinable package func withLock<Result, Failure: Error>(
        _ body: (inout Value) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        hold()
        defer { release() }
        return try unsafe body(&value.pointee)
    }
}
