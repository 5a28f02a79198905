// Unsafe: posix_spawn and waitpid take pointers to values that are valid for the call; the copied strings are freed
// afterwards.

private import CHoldfastPlatform
private import Glibc
package import HoldfastPlatform

/// A child process.
///
/// swift-subprocess 1.0.2 is not used, because it traps if a command leaves 1 MiB of its input unread.
@safe package final class ChildProcess: Sendable {
    /// How the process ended.
    package enum Ending: Sendable, Hashable {
        case exited(Int32)
        case signalled(Int32)
    }

    /// The process ID.
    package let process: Int32
    /// A pidfd, which becomes readable when the process ends; nil if the kernel does not support pidfds.
    let ended: File?
    private let isGroup: Bool
    private let ending = Lock<Ending?>(nil)

    /// Starts a program, with no blocked signals, and with default actions for the signals that the tool handles or
    /// ignores.
    ///
    /// - Parameters:
    ///   - program: The path of the program.
    ///   - arguments: The arguments after the program's name.
    ///   - environment: All environment variables.
    ///   - standardInput: The program's standard input; nil for that of this process. Other descriptors are not
    ///     inherited.
    ///   - standardOutput: The program's standard output; nil for that of this process.
    ///   - standardError: The program's standard error; nil for that of this process.
    ///   - isGroup: Whether to start a process group, which does not get signals from the terminal, and which
    ///     ``kill()`` ends completely.
    /// - Throws: ``SystemError`` when it could not be started.
    package init(
        _ program: String,
        _ arguments: [String],
        environment: [String: String],
        standardInput: File? = nil,
        standardOutput: File? = nil,
        standardError: File? = nil,
        isGroup: Bool = true
    ) throws(SystemError) {
        var actions = unsafe posix_spawn_file_actions_t()
        var attributes = posix_spawnattr_t()
        unsafe posix_spawn_file_actions_init(&actions)
        unsafe posix_spawnattr_init(&attributes)
        defer {
            unsafe posix_spawn_file_actions_destroy(&actions)
            unsafe posix_spawnattr_destroy(&attributes)
        }
        // Restore the default action for SIGCHLD, because a process that ignores it cannot wait for its children.
        _ = signal(SIGCHLD, SIG_DFL)
        // The results of the following set-up calls are ignored: if memory is exhausted, `posix_spawn` fails too.
        let streams = [standardInput, standardOutput, standardError]
        for (number, stream) in zip(CInt(0)..., streams) {
            guard let stream else { continue }
            unsafe posix_spawn_file_actions_adddup2(&actions, stream.descriptor, number)
        }
        unsafe posix_spawn_file_actions_addclosefrom_np(&actions, 3)
        var none = sigset_t()
        unsafe sigemptyset(&none)
        unsafe posix_spawnattr_setsigmask(&attributes, &none)
        // Restore the default signal actions in the child. `System.ignoreSignals` makes this process ignore SIGPIPE and
        // SIGXFSZ, but a shell's pipelines need them.
        var usual = none
        for number in [SIGINT, SIGTERM, SIGPIPE, SIGXFSZ] { unsafe sigaddset(&usual, number) }
        unsafe posix_spawnattr_setsigdefault(&attributes, &usual)
        unsafe posix_spawnattr_setpgroup(&attributes, 0)
        let flags = POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | (isGroup ? POSIX_SPAWN_SETPGROUP : 0)
        unsafe posix_spawnattr_setflags(&attributes, Int16(flags))
        let variables = environment.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }
        var words = unsafe ([program] + arguments).map { unsafe strdup($0) } + [nil]
        var values = unsafe variables.map { unsafe strdup($0) } + [nil]
        defer {
            for index in unsafe words.indices { unsafe free(words[index]) }
            for index in unsafe values.indices { unsafe free(values[index]) }
        }
        var process: pid_t = 0
        let status = withExtendedLifetime(streams) {
            unsafe posix_spawn(&process, program, &actions, &attributes, &words, &values)
        }
        guard status == 0 else { throw SystemError(call: "posix_spawn", number: status, path: program) }
        self.process = process
        self.isGroup = isGroup
        let descriptor = holdfast_pidfd_open(process)
        ended = descriptor >= 0 ? File(adopting: descriptor, path: "process \(process)") : nil
    }

    deinit {
        kill()
        _ = try? wait()
    }

    /// Kills the process with SIGKILL, unless it has ended.
    package func kill() {
        // This cannot hit an unrelated process: the PID is not reused until `waitpid` has reaped the child, which
        // happens under the same lock.
        ending.withLock { ending in
            if ending == nil { _ = Glibc.kill(isGroup ? -process : process, SIGKILL) }
        }
    }

    /// How the process ended; nil while it runs.
    package func poll() throws(SystemError) -> Ending? {
        try ending.withLock { (ending) throws(SystemError) in
            if let ending { return ending }
            var status: CInt = 0
            let got = unsafe waitpid(process, &status, WNOHANG)
            guard got == process else {
                if got == 0 || errno == EINTR { return nil }
                throw SystemError(call: "waitpid", number: errno, path: "process \(process)")
            }
            let code = holdfast_exit_status(status)
            ending = code >= 0 ? .exited(code) : .signalled(holdfast_signal(status))
            return ending
        }
    }

    /// Waits until the process has ended, at most for the given time; nil waits without a limit.
    ///
    /// - Returns: How the process ended; nil if it still runs.
    package func wait(atMost nanoseconds: UInt64? = nil) throws(SystemError) -> Ending? {
        let start = System.monotonicNanoseconds
        while true {
            if let ending = try poll() { return ending }
            let left = nanoseconds.map { limit in
                let passed = System.monotonicNanoseconds - start
                return limit > passed ? limit - passed : 0
            }
            if left == 0 { return nil }
            if let ended, left ?? .max >= 1_000_000 {
                _ = File.wait(toRead: [ended], milliseconds: left.map { CInt(clamping: $0 / 1_000_000) } ?? -1)
            } else {
                var time = timespec(tv_sec: 0, tv_nsec: Int(min(left ?? 1_000_000, 1_000_000)))
                unsafe nanosleep(&time, nil)
            }
        }
    }
}
