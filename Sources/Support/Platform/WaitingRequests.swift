// Unsafe: the thread-specific pointer is used only as a number, and is never dereferenced.

private import Glibc

/// Tells the store whether the current thread is an event loop with other requests queued on it.
///
/// A lone caller runs its transaction on its own thread. On a busy event loop, that would defeat group commit: the
/// other requests could not reach the store during the sync, so each would need a sync of its own.
package enum WaitingRequests {
    private static let key = {
        var key = pthread_key_t()
        let status = unsafe pthread_key_create(&key, nil)
        precondition(status == 0, "pthread_key_create gave \(status)")
        return key
    }()

    /// Whether requests are queued behind the job that runs on this thread.
    package static var exist: Bool { unsafe pthread_getspecific(key) != nil }

    /// Runs `job`, during which ``exist`` reports whether `count`, the number of jobs queued behind it, is above zero.
    static func withQueueDepth(_ count: Int, run job: () -> Void) {
        unsafe pthread_setspecific(key, UnsafeRawPointer(bitPattern: count))
        job()
        pthread_setspecific(key, nil)
    }
}
