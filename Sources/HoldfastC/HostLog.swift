// Unsafe: the signal mask and standard error are used through pointers to local values.

private import Glibc
private import HoldfastTextFormats
internal import Logging

/// Formats each message of a member as one line for the host.
struct HostLog: LogHandler {
    typealias Output = @Sendable (_ syslogLevel: CInt, _ line: String) -> Void

    /// The host's callback; nil for standard error.
    let output: Output?
    let callbacks: Callbacks
    var logLevel: Logger.Level
    var metadata: Logger.Metadata = [:]

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        let fields = metadata.merging(event.metadata ?? [:]) { $1 }.map { " \($0)=\($1)" }.sorted()
        // The fields can quote a receiver's response, which must not be able to forge a line.
        let line = printable("\(event.message)" + fields.joined())
        guard let output else { return Self.writeToStandardError("holdfast \(event.level): \(line)\n") }
        callbacks.run { output(Self.syslogLevel(event.level), line) }
    }

    private static func syslogLevel(_ level: Logger.Level) -> CInt {
        switch level {
        case .trace, .debug: LOG_DEBUG
        case .info: LOG_INFO
        case .notice: LOG_NOTICE
        case .warning: LOG_WARNING
        case .error: LOG_ERR
        case .critical: LOG_CRIT
        }
    }

    /// Writes a line, or drops it if that fails.
    ///
    /// A closed pipe raises SIGPIPE, which ends a C program by default. So the signal is blocked, and then consumed.
    private static func writeToStandardError(_ line: String) {
        var brokenPipe = sigset_t()
        var mask = sigset_t()
        unsafe sigemptyset(&brokenPipe)
        unsafe sigaddset(&brokenPipe, SIGPIPE)
        unsafe pthread_sigmask(SIG_BLOCK, &brokenPipe, &mask)
        defer { unsafe pthread_sigmask(SIG_SETMASK, &mask, nil) }
        guard unsafe write(STDERR_FILENO, line, line.utf8.count) < line.utf8.count else { return }
        var noWait = timespec()
        unsafe sigtimedwait(&brokenPipe, nil, &noWait)
    }
}
