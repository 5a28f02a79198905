// Unsafe: the waiting thread, which is written in C, reads the descriptor and the lock type through a pointer. That
// memory is freed only after the thread has ended.

private import CHoldfastPlatform
private import Glibc

/// A pending request for the lock of an open file.
///
/// The kernel grants such requests in order. The blocking call runs on its own thread, which `deinit` cancels.
@safe final class LockRequest {
    private let file: File
    private let lock: File.OpenFileLock
    private let request: UnsafeMutablePointer<CInt>
    private var thread = pthread_t()
    private var hasEnded = false

    init(_ file: File, _ lock: File.OpenFileLock) throws(SystemError) {
        self.file = file
        self.lock = lock
        unsafe request = .allocate(capacity: 2)
        unsafe request[0] = file.descriptor
        unsafe request[1] = lock.kind
        let status = unsafe holdfast_lock_begin(&thread, request)
        guard status == 0 else {
            hasEnded = true
            throw SystemError(call: "pthread_create", number: status, path: file.path)
        }
    }

    deinit {
        if !hasEnded {
            pthread_cancel(thread)
            pthread_join(thread, nil)
        }
        unsafe request.deallocate()
    }

    /// Waits at most `milliseconds` for the lock; after a timeout, the request keeps its place in the kernel's queue.
    ///
    /// - Returns: Whether the request has ended: the lock was granted, or the system refused it.
    func wait(milliseconds: Int64) -> Bool {
        let end = System.monotonicNanoseconds &+ UInt64(clamping: milliseconds) &* 1_000_000
        var time = timespec(tv_sec: Int(end / 1_000_000_000), tv_nsec: Int(end % 1_000_000_000))
        if !hasEnded { hasEnded = unsafe pthread_clockjoin_np(thread, nil, CLOCK_MONOTONIC, &time) == 0 }
        return hasEnded
    }
}

/// The timeout for acquiring a file lock, and a callback for reporting a long wait.
package struct LockWait {
    private let milliseconds: Int64
    private let slow: () -> Void
    /// A condition that is polled 50 times a second while waiting for the lock; returning true ends the wait early.
    package var isOver: (() -> Bool)?

    /// Creates a timeout of `milliseconds`, which applies to each successive holder of the lock.
    ///
    /// Whenever the lock passes to another holder, the timeout starts again.
    ///
    /// `slow`: Called once, after a second of waiting.
    package init(milliseconds: UInt64, slow: @escaping () -> Void = {}) {
        self.milliseconds = Int64(min(milliseconds, 1 << 50))
        self.slow = slow
    }

    /// A timeout of zero: the attempt fails at once if the lock is held.
    package static var none: Self { Self(milliseconds: 0) }

    /// Takes the lock of a file, after earlier requests; returns false after the time limit.
    ///
    /// `holder`: Returns a text that identifies the current holder.
    func acquire(_ lock: File.OpenFileLock, of file: File, holder: (File) -> String?) throws(SystemError) -> Bool {
        if try file.setLock(lock) { return true }
        guard milliseconds > 0 else { return false }
        // The kernel does not tell a holder about waiters, so announce this one with a shared lock on the directory.
        // See `DirectoryLock.hasWaiters`.
        let directory = try? File(FileSystem.parent(of: file.path), O_RDONLY | O_DIRECTORY)
        _ = try? directory?.setLock(.shared)
        defer { withExtendedLifetime(directory) {} }
        waitForCompletion(of: try LockRequest(file, lock)) { holder(file) }
        // Lock again without blocking. This succeeds if the request was granted, and reports the error if it failed.
        return try file.setLock(lock)
    }

    /// Waits until the request has ended, or the time limit is reached.
    private func waitForCompletion(of request: LockRequest, _ holder: () -> String?) {
        var (seen, waited, isReported) = (holder(), Int64(0), false)
        while waited < milliseconds {
            let step = min(1000, milliseconds - waited)
            let part = isOver == nil ? step : 20
            for begin in stride(from: 0, to: step, by: Int(part)) {
                if request.wait(milliseconds: min(part, step - begin)) || isOver?() == true { return }
            }
            waited += step
            if !isReported, step == 1000 { slow() }
            isReported = true
            let now = holder()
            if now != seen { (seen, waited) = (now, 0) }
        }
    }
}
