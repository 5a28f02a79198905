// Unsafe: poll and ioctl take pointers to values that are valid for the call.

private import Glibc
internal import HoldfastPlatform

/// The standard input of a command: a pipe that shows how much of it the command has read.
///
/// A file's offset would not show that, because a program that opens `/dev/stdin` gets an offset of its own. This
/// process keeps the pipe's reading end open, so whatever the command leaves stays there to be counted.
///
/// A program reads ahead into its buffer, and would empty the pipe although it uses only the first line. So the pipe
/// holds one piece at a time, and the last line begins a piece. Only a program that wants that line asks for it.
///
/// If this process died, the command would take a part of the input for all of it, and could commit half of a
/// transaction. So a standby process also holds the writing end, and supplies the rest once its lifeline is closed. It
/// shares the offset of the source file, which `sendfile` advances in the same call that fills the pipe.
final class CommandInput {
    /// The pipe's reading end.
    let reader: File
    private let source: File
    private let count: Int
    private let lastLineStart: Int
    private var written = 0
    /// Nil once all input is in the pipe.
    private var writer: (pipe: File, standby: ChildProcess, lifeline: File)?

    /// The smallest capacity of a pipe, at which it is writable only while it is empty.
    private static let pieceBytesMax = 4096
    /// The permissions of the pipe, which no ordinary one has.
    fileprivate static let mode: mode_t = 0o444
    /// `F_SETPIPE_SZ`, which Glibc does not export.
    private static let setPipeSize: CInt = 1031

    init(_ bytes: [UInt8]) throws(SystemError) {
        let pipe = try File.pipe("standard input")
        reader = pipe.read
        source = try File.inMemory("batch", holding: bytes)
        count = bytes.count
        lastLineStart = bytes.dropLast().lastIndex(of: UInt8(ascii: "\n")).map { $0 + 1 } ?? 0
        // Behind sudo, another user opens /dev/stdin.
        _ = fchmod(reader.descriptor, Self.mode)
        guard count > 0 else { return }
        guard fcntl(reader.descriptor, Self.setPipeSize, CInt(Self.pieceBytesMax)) >= 0 else {
            throw SystemError(call: "fcntl", number: errno, path: reader.path)
        }
        let lifeline = try File.pipe("lifeline")
        // A shell redirects a background command's standard input to /dev/null, so pass the source as descriptor 3.
        let standby = try ChildProcess(
            "/bin/sh",
            ["-c", "exec 3<&0; read -r line <&2; command -p cat <&3 2>/dev/null &"],
            environment: [:],
            standardInput: source,
            standardOutput: pipe.write,
            standardError: lifeline.read
        )
        writer = (pipe.write, standby, lifeline.write)
    }

    /// Leaves the rest of the input to the standby, because a process of the command may have outlived its shell.
    deinit {
        writer?.lifeline.close()
        _ = try? writer?.standby.wait()
    }

    /// The number of bytes that the command has read so far.
    func bytesRead() throws(SystemError) -> Int {
        var unread: CInt = 0
        guard unsafe ioctl(reader.descriptor, UInt(FIONREAD), &unread) == 0 else {
            throw SystemError(call: "ioctl", number: errno, path: reader.path)
        }
        return written - Int(unread)
    }

    /// Waits like `File.wait(toRead:milliseconds:)`, but also returns after it has given the command another piece.
    func feed(untilReadable files: [File?], milliseconds: CInt) throws(SystemError) -> [Bool] {
        var polls = files.map { pollfd(fd: $0?.descriptor ?? -1, events: Int16(POLLIN), revents: 0) }
        polls.append(pollfd(fd: writer?.pipe.descriptor ?? -1, events: Int16(POLLOUT), revents: 0))
        let readyCount = unsafe poll(&polls, nfds_t(polls.count), milliseconds)
        var ready = polls.map { readyCount > 0 && $0.revents != 0 }
        if ready.removeLast() { try writePiece() }
        return ready
    }

    private func writePiece() throws(SystemError) {
        guard let pipe = writer?.pipe else { return }
        let end = written < lastLineStart ? lastLineStart : count
        let sent = sendfile(pipe.descriptor, source.descriptor, nil, min(Self.pieceBytesMax, end - written))
        guard sent >= 0 || errno == EINTR else { throw SystemError(call: "sendfile", number: errno, path: pipe.path) }
        written += max(0, sent)
        // This kills the standby and closes the pipe, so that the command sees the end of its input.
        if written == count { writer = nil }
    }
}

extension ShellCommand {
    /// Whether the standard input of this process is the pipe with the input of such a command.
    package static var suppliesStandardInput: Bool {
        var status = stat()
        return unsafe fstat(STDIN_FILENO, &status) == 0 && status.st_mode == S_IFIFO | CommandInput.mode
    }
}
