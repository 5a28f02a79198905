// Unsafe: signal actions are passed to C as pointers that are valid for the call; an action is a C union, read directly
// after the call that fills it.

private import Glibc

extension System {
    /// Whether this process was started with the signal `number` ignored, as `nohup` does.
    package static func isIgnored(signal number: CInt) -> Bool {
        var action = sigaction()
        guard unsafe sigaction(number, nil, &action) == 0 else { return false }
        return unsafe unsafeBitCast(action.__sigaction_handler.sa_handler, to: Int.self)
            == unsafeBitCast(SIG_IGN, to: Int.self)
    }

    /// Makes the signal `number` terminate the process from now on, whatever the process is doing.
    package static func terminate(onSignal number: CInt) {
        // The kernel ignores signals with the default action for PID 1, as in a container, so PID 1 needs a handler
        // that exits.
        let exitAsEnded: @convention(c) (CInt) -> Void = { _exit(128 + $0) }
        _ = signal(number, getpid() == 1 ? exitAsEnded : SIG_DFL)
    }

    /// Makes the usual termination signals work even if this process is PID 1 in a container.
    ///
    /// The exit status is 128 plus the signal's number, as in a shell. Handlers that are installed later take over.
    package static func enableTerminationSignals() {
        guard getpid() == 1 else { return }
        for number in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] where !isIgnored(signal: number) {
            terminate(onSignal: number)
        }
    }

    /// Runs `body`, during which SIGHUP, SIGINT and SIGTERM end the process at once.
    ///
    /// The previous signal actions are restored afterwards.
    package static func withImmediateTermination<Result>(_ body: () throws -> Result) rethrows -> Result {
        let kept = [SIGHUP, SIGINT, SIGTERM].filter { !isIgnored(signal: $0) }.map { number in
            var action = sigaction()
            unsafe sigaction(number, nil, &action)
            terminate(onSignal: number)
            return (number, action)
        }
        defer {
            for (number, action) in kept {
                var action = action
                unsafe sigaction(number, &action, nil)
            }
        }
        return try body()
    }
}
