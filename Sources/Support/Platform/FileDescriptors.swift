// Unsafe: the system calls take pointers that are valid for the call.

private import CHoldfastPlatform
private import Glibc

/// The process's limit on open files.
///
/// libdispatch ends the process with SIGILL if it cannot open a file in `/proc`. The node and the C library prevent
/// that with ``openForDispatch(_:_:_:)``. A Swift application has no such protection, so a server in it must stop
/// accepting connections before they use up the descriptors.
package enum FileDescriptors {
    private static let resource = __rlimit_resource_t(UInt32(RLIMIT_NOFILE.rawValue))
    /// The flag `O_PATH`, which opens a descriptor without needing any permission for the file.
    private static let pathOnly: CInt = 0x20_0000

    /// The soft limit, `ulimit -n`.
    package static var limit: Int {
        var limits = rlimit()
        return unsafe getrlimit(resource, &limits) == 0 ? Int(clamping: limits.rlim_cur) : .max
    }

    /// Raises the soft limit to the hard one, or to 65,536 if that is lower.
    package static func raiseLimit() {
        var limits = rlimit()
        guard unsafe getrlimit(resource, &limits) == 0 else { return }
        limits.rlim_cur = max(limits.rlim_cur, min(limits.rlim_max, 1 << 16))
        unsafe setrlimit(resource, &limits)
    }

    /// Opens `/dev/null` for each standard descriptor that the caller has closed.
    ///
    /// Otherwise the data file could get descriptor 1 or 2, and output would be written into it. The descriptor opened
    /// here allows neither reading nor writing, so using it fails with an error.
    package static func occupyStandard() {
        // Each open takes the lowest free descriptor. It stays open, because `File` never closes descriptors 0 to 2.
        while let file = try? File("/dev/null", pathOnly), file.descriptor <= 2 {}
    }

    /// Returns a second descriptor for the same open file or socket, which the caller must close.
    package static func duplicate(_ descriptor: CInt) throws(SystemError) -> CInt {
        let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { throw SystemError(call: "fcntl(F_DUPFD)", number: errno, path: "\(descriptor)") }
        return copy
    }

    /// Sets the length of a listening socket's queue of connections that have not been accepted yet.
    package static func setBacklog(_ backlog: CInt, of socket: CInt) throws(SystemError) {
        guard listen(socket, backlog) == 0 else { throw SystemError(call: "listen", number: errno, path: "\(socket)") }
    }

    /// Whether a new connection would still leave the highest `count` descriptors free.
    ///
    /// The kernel always assigns the lowest free number, so a trial descriptor shows how many are in use below it.
    package static func hasSpare(reserving count: Int) -> Bool {
        guard let trial = try? File("/", pathOnly) else { return false }
        return Int(trial.descriptor) < limit - count
    }

    /// Throws unless `count` more descriptors can be opened.
    package static func checkAvailable(_ count: Int) throws(SystemError) {
        var trials: [File] = []
        for _ in 0..<count { trials.append(try File("/", pathOnly)) }
        withExtendedLifetime(trials) {}
    }

    /// A replacement for `open` with which libdispatch survives a shortage of descriptors.
    ///
    /// While work is waiting, libdispatch reads `/proc/TID/stat` of each worker thread once a second. It traps if it
    /// cannot open that file, but tolerates a failed read. It therefore gets a number that no descriptor can have.
    package static func openForDispatch(_ path: UnsafePointer<CChar>, _ flags: CInt, _ mode: UInt32) -> CInt {
        let descriptor = unsafe holdfast_open64(path, flags, mode)
        guard descriptor < 0, flags == O_RDONLY | O_NONBLOCK else { return descriptor }
        let cause = errno
        let isThreadStatus = unsafe fnmatch("/proc/[0-9]*/stat", path, FNM_PATHNAME) == 0
        errno = cause
        return isThreadStatus ? .max : descriptor
    }
}
