// Unsafe: ioctl, termios and signal functions take pointers to values that are valid for the call.

private import CHoldfastPlatform
private import Glibc

/// The size of a terminal in characters.
package struct TerminalSize: Sendable, Hashable {
    package var rows: Int
    package var columns: Int
}

extension File {
    /// The terminal's current size; nil if the file is not a terminal, or its size is unknown.
    package var terminalSize: TerminalSize? {
        var size = winsize()
        guard unsafe ioctl(descriptor, UInt(TIOCGWINSZ), &size) == 0, size.ws_row > 0, size.ws_col > 0 else {
            return nil
        }
        return TerminalSize(rows: Int(size.ws_row), columns: Int(size.ws_col))
    }
}

/// An event from the keyboard or the system, for a program that draws on a terminal.
package enum TerminalEvent: Sendable, Hashable {
    /// Nothing happened within the time limit.
    case none
    /// The size of the window has changed.
    case resized
    /// The program should pause (Ctrl-Z).
    case suspended
    /// The program should end, because of the signal with this number.
    case ended(CInt)
    /// Bytes from the keyboard.
    case typed([UInt8])
}

/// The signals and the keyboard input for a program that draws on a terminal.
///
/// While this object exists, signals that would end or stop the program are delivered as events, so that the program
/// can first restore the terminal. Keyboard input is delivered at once, and is not echoed. Create the object on the
/// main thread before other threads, because threads inherit the blocked signals.
@safe package final class TerminalEvents: Sendable {
    private let signals: File
    /// The keyboard; nil if standard input is not a terminal.
    private let keyboard: File?
    private let settings: termios
    private let mask: sigset_t

    private static let caught = [SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGTSTP, SIGWINCH]

    /// Starts to receive signals and keyboard input.
    ///
    /// - Throws: The system's error if no descriptor is available.
    package init() throws(SystemError) {
        var wanted = signalSet(Self.caught)
        var before = sigset_t()
        unsafe pthread_sigmask(SIG_BLOCK, &wanted, &before)
        let closeOnExec: CInt = 0x8_0000
        let descriptor = unsafe signalfd(-1, &wanted, closeOnExec)
        guard descriptor >= 0 else {
            let number = errno
            unsafe pthread_sigmask(SIG_SETMASK, &before, nil)
            throw SystemError(call: "signalfd", number: number, path: "signals")
        }
        signals = File(adopting: descriptor, path: "signals")
        mask = before
        var settings = termios()
        let input = File(adopting: 0, path: "standard input")
        keyboard = unsafe tcgetattr(0, &settings) == 0 ? input : nil
        self.settings = settings
        setKeyboard(isRaw: true)
    }

    deinit { end() }

    /// Restores the signal mask and the terminal settings that were in effect before this object was created.
    package func end() {
        setKeyboard(isRaw: false)
        var mask = mask
        unsafe pthread_sigmask(SIG_SETMASK, &mask, nil)
    }

    /// Turns the terminal's line buffering and echo off if `isRaw`, and otherwise restores its original settings.
    private func setKeyboard(isRaw: Bool) {
        guard keyboard != nil else { return }
        var settings = settings
        // Deliver each key at once and without echo; Ctrl-C and similar keys still send signals.
        if isRaw { settings.c_lflag &= ~tcflag_t(ICANON | ECHO) }
        unsafe tcsetattr(0, TCSADRAIN, &settings)
    }

    /// Waits for the next event, at most for the given time.
    package func next(within milliseconds: Int64) -> TerminalEvent {
        let ready = File.wait(toRead: [signals, keyboard], milliseconds: CInt(clamping: max(0, milliseconds)))
        guard ready.contains(true) else { return .none }
        if ready[0] {
            let signalRecordBytes = 128
            guard let record = try? signals.read(atMost: signalRecordBytes), record.count >= 4 else { return .none }
            let number = record[..<4].reversed().reduce(CInt(0)) { $0 << 8 | CInt($1) }
            return number == SIGWINCH ? .resized : number == SIGTSTP ? .suspended : .ended(number)
        }
        guard let typed = try? keyboard?.read(atMost: 64), !typed.isEmpty else { return .ended(SIGHUP) }
        return .typed(typed)
    }

    /// Stops the process until it is continued; the keyboard has its normal settings meanwhile.
    package func suspend() {
        setKeyboard(isRaw: false)
        _ = kill(getpid(), SIGSTOP)
        setKeyboard(isRaw: true)
    }
}

extension System {
    /// Ends the process as the signal `number` would, so that its parent sees the reason.
    package static func end(bySignal number: CInt) -> Never {
        _ = signal(number, SIG_DFL)
        var set = signalSet([number])
        unsafe pthread_sigmask(SIG_UNBLOCK, &set, nil)
        _ = kill(getpid(), number)
        // This is reached only if the signal is ignored.
        exit(128 + number)
    }

    /// Blocks the thread for the given time.
    package static func sleep(milliseconds: Int64) {
        _ = poll(nil, 0, CInt(clamping: max(0, milliseconds)))
    }
}
