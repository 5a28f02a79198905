// Unsafe: clocks, limits, signal sets and the environment are C pointers that are valid for the call; pthread_create
// gets an object that is retained before the call and released by the thread.

internal import CHoldfastPlatform
internal import Glibc
private import Synchronization

/// The process and its clocks.
package enum System {
    /// The process ID, which differs in a child made by `fork`.
    ///
    /// It is cached, because every store operation needs it, and `getpid` would dominate the cost of the cheapest ones.
    package static var processID: Int32 {
        let known = knownID.load(ordering: .relaxed)
        guard known == 0 else { return known }
        let number = getpid()
        if forkHandler == 0 { knownID.store(number, ordering: .relaxed) }
        return number
    }

    /// The cached process ID; 0 if it is not cached.
    private static let knownID = Atomic<Int32>(0)
    /// The result of registering a fork handler that clears the cached process ID in the child; 0 means success.
    private static let forkHandler = pthread_atfork(nil, nil) { knownID.store(0, ordering: .relaxed) }

    /// Wall time: milliseconds since 1970 UTC.
    package static var wallMilliseconds: Int64 { milliseconds(CLOCK_REALTIME) }

    /// Milliseconds since the machine started, including sleep; never decreases.
    package static var elapsedMilliseconds: Int64 { milliseconds(CLOCK_BOOTTIME) }

    /// Monotonic nanoseconds, for measuring how long something took.
    package static var monotonicNanoseconds: UInt64 {
        var time = timespec()
        unsafe clock_gettime(CLOCK_MONOTONIC, &time)
        return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
    }

    private static func milliseconds(_ clock: clockid_t) -> Int64 {
        var time = timespec()
        unsafe clock_gettime(clock, &time)
        return Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000
    }

    /// The directory for temporary files: `TMPDIR`, or `/tmp` if that is not set.
    package static var temporaryDirectory: String {
        guard let value = variable("TMPDIR"), !value.isEmpty else { return "/tmp" }
        return value
    }

    /// The value of an environment variable.
    package static func variable(_ name: String) -> String? {
        guard let value = unsafe getenv(name) else { return nil }
        return unsafe String(cString: value)
    }

    /// The number of processors that are online.
    package static var processors: Int { max(1, sysconf(CInt(_SC_NPROCESSORS_ONLN))) }

    /// The name of this machine, or of its container.
    package static var hostName: String {
        var name = [CChar](repeating: 0, count: 256)
        guard unsafe gethostname(&name, name.count) == 0 else { return "unknown" }
        return String(decoding: name.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// The size of a memory page in bytes, which is also LMDB's page size.
    package static var pageSize: Int { Int(sysconf(CInt(_SC_PAGESIZE))) }

    /// The limit for the size of files, `RLIMIT_FSIZE`; a write beyond it causes a signal.
    package static var fileSizeMax: Int64 {
        var limit = rlimit()
        guard unsafe getrlimit(__rlimit_resource_t(UInt32(RLIMIT_FSIZE.rawValue)), &limit) == 0 else { return .max }
        return Int64(clamping: limit.rlim_cur)
    }

    /// Ignores SIGPIPE and SIGXFSZ.
    ///
    /// A write to a closed pipe then fails with `EPIPE`, and one beyond the limit for the size of files with `EFBIG`.
    /// Otherwise they would end the process.
    package static func ignoreSignals() {
        _ = signal(SIGPIPE, SIG_IGN)
        _ = signal(SIGXFSZ, SIG_IGN)
    }

    /// Blocks SIGPIPE on this thread, so that a write to a closed connection fails with `EPIPE`.
    package static func blockBrokenPipeSignal() {
        var signals = signalSet([SIGPIPE])
        unsafe pthread_sigmask(SIG_BLOCK, &signals, nil)
    }

    /// Blocks SIGXFSZ on this thread, so that a write beyond the limit for the size of files fails with `EFBIG`.
    package static func blockFileSizeSignal() {
        var signals = signalSet([SIGXFSZ])
        unsafe pthread_sigmask(SIG_BLOCK, &signals, nil)
    }

    /// Blocks SIGXFSZ on this thread only while `body` runs, so that a write beyond the size limit fails with `EFBIG`.
    package static func withFileSizeSignalBlocked<Value, Failure: Error>(
        _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        var signals = signalSet([SIGXFSZ])
        var before = sigset_t()
        unsafe pthread_sigmask(SIG_BLOCK, &signals, &before)
        defer { unsafe pthread_sigmask(SIG_SETMASK, &before, nil) }
        return try body()
    }
}

/// The C signal set with these signals.
func signalSet(_ numbers: [CInt]) -> sigset_t {
    var set = sigset_t()
    unsafe sigemptyset(&set)
    for number in numbers { unsafe sigaddset(&set, number) }
    return set
}

/// Runs `body` on a new operating-system thread named `name` (at most 15 bytes).
///
/// The thread ends when `body` returns. A dispatch queue would not work, because an LMDB write transaction belongs to
/// the thread that started it. Blocking calls must also not use threads of the cooperative pool.
package func startThread(name: String, _ body: @escaping @Sendable () -> Void) throws(SystemError) {
    let box = ThreadBody(name: name, body)
    let argument = unsafe Unmanaged.passRetained(box)
    var thread = pthread_t()
    let status = unsafe pthread_create(
        &thread,
        nil,
        { argument in
            guard let argument = unsafe argument else { return nil }
            let box = unsafe Unmanaged<ThreadBody>.fromOpaque(argument).takeRetainedValue()
            unsafe pthread_setname_np(pthread_self(), box.name)
            box.body()
            return nil
        },
        argument.toOpaque()
    )
    guard status == 0 else {
        unsafe argument.release()
        throw SystemError(call: "pthread_create", number: status, path: name)
    }
    pthread_detach(thread)
}

private final class ThreadBody: Sendable {
    let name: String
    let body: @Sendable () -> Void

    init(name: String, _ body: @escaping @Sendable () -> Void) {
        self.name = name
        self.body = body
    }
}
