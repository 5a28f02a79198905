// Unsafe: a thread-specific pointer marks the threads that are in a callback. It is never dereferenced.

private import Dispatch
private import Glibc
internal import HoldfastCore
private import HoldfastPlatform
private import Synchronization

/// The gate through which a member calls its host.
///
/// Some of a replica's tasks end shortly after it has been closed, when the host may have released its contexts.
final class Callbacks: Sendable {
    private let isOpen = Lock(true)
    private let running = DispatchGroup()

    /// The thread that runs the exit handlers, once the library's have begun; 0 before that.
    ///
    /// The host may then have destroyed whatever its callbacks use.
    private static let exitingThread = Atomic<pthread_t>(0)
    /// Whether a later exit handler of the host waits for a request to this member.
    private let isRequestedAtExit = Atomic(false)

    private static let marker: pthread_key_t = {
        var key = pthread_key_t()
        let status = unsafe pthread_key_create(&key, nil)
        precondition(status == 0, "pthread_key_create gave \(status)")
        return key
    }()

    /// Whether this thread is in a callback of any member.
    static var isInside: Bool { unsafe pthread_getspecific(marker) != nil }

    /// Throws in a callback, which occupies one of the few threads that a blocking call would wait for.
    static func checkMayBlock() throws(HoldfastError) {
        if isInside { throw .invalidArgument("this function blocks, so a callback must leave it to another thread") }
    }

    /// Runs a callback; returns nil instead after ``close()`` or ``closeAllForExit()``.
    func run<Value>(_ callback: () -> Value) -> Value? {
        guard Self.exitingThread.load(ordering: .acquiring) == 0 || isRequestedAtExit.load(ordering: .acquiring) else {
            return nil
        }
        let isAdmitted = isOpen.withLock { isOpen in
            if isOpen { running.enter() }
            return isOpen
        }
        guard isAdmitted else { return nil }
        let outer = unsafe pthread_getspecific(Self.marker)
        unsafe pthread_setspecific(Self.marker, UnsafeRawPointer(bitPattern: 1))
        defer {
            unsafe pthread_setspecific(Self.marker, outer)
            running.leave()
        }
        return callback()
    }

    /// Admits no more callbacks of any member.
    ///
    /// It does not wait for running ones, which may need a lock that the exiting thread holds.
    static func closeAllForExit() { exitingThread.store(pthread_self(), ordering: .releasing) }

    /// Runs a request of the host, and admits callbacks meanwhile if an exit handler makes it.
    ///
    /// Such a handler relies on its callbacks. Any other thread may merely not have noticed the exit.
    func admitting<Value>(during request: () throws(HoldfastError) -> Value) throws(HoldfastError) -> Value {
        guard Self.exitingThread.load(ordering: .acquiring) == pthread_self() else { return try request() }
        isRequestedAtExit.store(true, ordering: .releasing)
        defer { isRequestedAtExit.store(false, ordering: .releasing) }
        return try request()
    }

    /// Admits no more callbacks, and blocks until the running ones have returned.
    func close() {
        isOpen.withLock { $0 = false }
        running.wait()
    }
}
