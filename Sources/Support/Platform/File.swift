// Unsafe: the system calls take pointers to memory that is valid for the call, with its length.

private import CHoldfastPlatform
private import Glibc
private import Synchronization

/// A call to the operating system that failed.
package struct SystemError: Error, Sendable, Hashable, CustomStringConvertible {
    /// The C function, such as `open`.
    package let call: String
    /// The `errno` after the call.
    package let number: CInt
    /// The path of the file on which the system call failed.
    package let path: String

    package init(call: String, number: CInt, path: String) {
        self.call = call
        self.number = number
        self.path = path
    }

    /// The call, the system's text for the error, and the file.
    package var description: String {
        "\(call): \(errorText(number)) (\(path))"
    }
}

/// The system's text for an `errno`.
package func errorText(_ number: CInt) -> String {
    var buffer = [CChar](repeating: 0, count: 128)
    guard unsafe strerror_r(number, &buffer, buffer.count) == 0 else { return "errno \(number)" }
    return String(decoding: buffer.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
}

/// The identity of a file: two paths with the same identity refer to one file.
package struct FileIdentity: Sendable, Hashable {
    package let device: UInt64
    package let inode: UInt64
}

/// An open file, which is closed by ``close()``, or when the last reference is released.
///
/// Every descriptor is opened with `O_CLOEXEC`, so that a program started by this process does not inherit it.
/// swift-system is not used, because it lacks `fsync`, `fallocate` and file locks.
@safe package final class File: Sendable {
    package let descriptor: CInt
    package let path: String
    private let isClosed = Atomic(false)

    /// Opens `path` with the `flags` of `open(2)`; only its owner can use a new file.
    package init(_ path: String, _ flags: CInt) throws(SystemError) {
        let descriptor = unsafe Glibc.open(path, flags | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw SystemError(call: "open", number: errno, path: path) }
        self.descriptor = descriptor
        self.path = path
    }

    /// Opens a file of a store; throws `EINVAL` for anything but a regular file, and does not wait for a pipe's writer.
    package convenience init(regular path: String, _ flags: CInt) throws(SystemError) {
        try self.init(path, flags | O_NONBLOCK)
        guard try status().st_mode & S_IFMT == S_IFREG else {
            throw SystemError(call: "open", number: EINVAL, path: path)
        }
    }

    /// Opens a file for appending, and creates it if it does not exist.
    package convenience init(appendingTo path: String) throws(SystemError) {
        try self.init(path, O_WRONLY | O_CREAT | O_APPEND)
    }

    /// Creates an unnamed file in memory with the content `bytes`, positioned at its start.
    package static func inMemory(_ name: String, holding bytes: [UInt8]) throws(SystemError) -> File {
        let closeOnExec: UInt32 = 1
        let descriptor = unsafe memfd_create(name, closeOnExec)
        guard descriptor >= 0 else { throw SystemError(call: "memfd_create", number: errno, path: name) }
        let file = File(adopting: descriptor, path: name)
        try file.write(bytes)
        try file.check("lseek", Int(lseek(descriptor, 0, SEEK_SET)))
        return file
    }

    /// Creates a pipe, and returns its two ends.
    package static func pipe(_ name: String) throws(SystemError) -> (read: File, write: File) {
        var ends: [CInt] = [-1, -1]
        guard unsafe pipe2(&ends, O_CLOEXEC) == 0 else { throw SystemError(call: "pipe2", number: errno, path: name) }
        return (File(adopting: ends[0], path: name), File(adopting: ends[1], path: name))
    }

    /// Takes over a descriptor that is already open, such as standard input.
    package init(adopting descriptor: CInt, path: String) {
        self.descriptor = descriptor
        self.path = path
    }

    deinit { close() }

    /// Closes the file on this thread, even if other references remain; none of them may use the file afterwards.
    ///
    /// Standard input, output and error stay open.
    package func close() {
        if descriptor > 2, !isClosed.exchange(true, ordering: .relaxed) { Glibc.close(descriptor) }
    }

    private func check(_ call: String, _ result: Int) throws(SystemError) {
        guard result >= 0 else { throw SystemError(call: call, number: errno, path: path) }
    }

    /// Reads at most `count` bytes at the file's position; none at the end of the file.
    package func read(atMost count: Int) throws(SystemError) -> [UInt8] {
        try unsafe fill(count) { unsafe Glibc.read(descriptor, $0, $1) }
    }

    /// Reads at most `count` bytes at `offset`; fewer at the end of the file.
    package func read(atMost count: Int, at offset: Int64) throws(SystemError) -> [UInt8] {
        try unsafe fill(count) { unsafe Glibc.pread(descriptor, $0, $1, off_t(offset)) }
    }

    /// Reads from the file's position to its end.
    func readAll() throws(SystemError) -> [UInt8] {
        var bytes: [UInt8] = []
        while case let piece = try read(atMost: 64 << 10), !piece.isEmpty { bytes += piece }
        return bytes
    }

    private func fill(_ count: Int, with call: (UnsafeMutableRawPointer?, Int) -> Int) throws(SystemError) -> [UInt8] {
        // Return early for a count of zero. All empty arrays share one buffer, into which the initialiser below would
        // write the length, and that is a data race between threads.
        guard count > 0 else { return [] }
        var failure: CInt = 0
        let bytes = unsafe [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            while true {
                let got = unsafe call(buffer.baseAddress, count)
                if got < 0, errno == EINTR { continue }
                failure = got < 0 ? errno : 0
                filled = max(got, 0)
                return
            }
        }
        guard failure == 0 else { throw SystemError(call: "read", number: failure, path: path) }
        return bytes
    }

    /// Writes all of `bytes` at the file's position.
    package func write(_ bytes: [UInt8]) throws(SystemError) {
        var written = 0
        while written < bytes.count { written += try writePart(bytes, from: written) }
    }

    /// Writes as many of `bytes` from `start` on as the system accepts in one call; returns their number.
    package func writePart(_ bytes: [UInt8], from start: Int) throws(SystemError) -> Int {
        while true {
            let got = unsafe bytes.withUnsafeBytes { buffer in
                unsafe Glibc.write(descriptor, buffer.baseAddress?.advanced(by: start), buffer.count - start)
            }
            if got >= 0 { return got }
            guard errno == EINTR else { throw SystemError(call: "write", number: errno, path: path) }
        }
    }

    /// Waits until one of the files is readable or at its end; a negative time waits without a limit.
    ///
    /// Nil elements are ignored.
    ///
    /// - Returns: For each file, whether it is readable; all false after the time limit or a signal.
    package static func wait(toRead files: [File?], milliseconds: CInt) -> [Bool] {
        var polls = files.map { pollfd(fd: $0?.descriptor ?? -1, events: Int16(POLLIN), revents: 0) }
        let ready = unsafe poll(&polls, nfds_t(polls.count), milliseconds)
        return polls.map { ready > 0 && $0.revents != 0 }
    }

    /// Waits until a read would not block; returns false after the time limit or a signal.
    package func isReadable(within milliseconds: CInt) -> Bool {
        Self.wait(toRead: [self], milliseconds: milliseconds)[0]
    }

    /// Waits until the reader of this pipe or socket has consumed all written data, and then checks that it stays
    /// connected for another `milliseconds`.
    ///
    /// - Returns: False if the reader has gone away; always true for files and terminals, which have no reader.
    package func isReadToTheEnd(lingering milliseconds: CInt) -> Bool {
        guard let question = unreadBytesRequest else { return true }
        var unread: CInt = 0
        while unsafe ioctl(descriptor, question, &unread) == 0, unread > 0 {
            if isReaderGone(within: Self.readMilliseconds) { return false }
        }
        return !isReaderGone(within: milliseconds)
    }

    /// The polling interval for whether a pipe's or socket's reader has consumed all data; no event signals that.
    private static let readMilliseconds: CInt = 5

    /// The `ioctl` request for the number of unread bytes; nil for anything but a pipe or a socket.
    private var unreadBytesRequest: UInt? {
        guard let status = try? status() else { return nil }
        return switch status.st_mode & S_IFMT {
        case S_IFIFO: UInt(FIONREAD)
        case S_IFSOCK: UInt(TIOCOUTQ)
        default: nil
        }
    }

    /// Whether the reading end of the pipe is closed, so that output is lost.
    package var isReaderGone: Bool { isReaderGone(within: 0) }

    private func isReaderGone(within milliseconds: CInt) -> Bool {
        var descriptors = [pollfd(fd: descriptor, events: 0, revents: 0)]
        guard unsafe poll(&descriptors, 1, milliseconds) > 0 else { return false }
        return descriptors[0].revents & Int16(POLLERR | POLLHUP) != 0
    }

    /// Whether a write of a few bytes would return without blocking.
    package var takesMore: Bool {
        var descriptors = [pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)]
        return unsafe poll(&descriptors, 1, 0) > 0
    }

    /// Makes the file `size` bytes long.
    package func truncate(to size: Int64) throws(SystemError) {
        try check("ftruncate", Int(ftruncate(descriptor, off_t(size))))
    }

    /// Returns when all written data is on the disk, including the file's size.
    package func sync() throws(SystemError) {
        try check("fsync", Int(fsync(descriptor)))
    }

    /// The size in bytes.
    package func size() throws(SystemError) -> Int64 {
        Int64(try status().st_size)
    }

    /// The disk space of the file in bytes, which can exceed its size after preallocation.
    package func allocatedBytes() throws(SystemError) -> Int64 {
        Int64(try status().st_blocks) * 512
    }

    /// The file's device and inode.
    package func identity() throws(SystemError) -> FileIdentity {
        let status = try status()
        return FileIdentity(device: UInt64(status.st_dev), inode: UInt64(status.st_ino))
    }

    /// When the file or its name last changed, in nanoseconds of wall time, with the precision of the system's timer.
    package func changeTime() throws(SystemError) -> Int64 {
        let time = try status().st_ctim
        return Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec)
    }

    /// The file's user and group.
    func owner() throws(SystemError) -> (user: UInt32, group: UInt32) {
        let status = try status()
        return (status.st_uid, status.st_gid)
    }

    /// The permission bits, such as `0o600`.
    package func permissions() throws(SystemError) -> UInt32 {
        try status().st_mode & 0o7777
    }

    private func status() throws(SystemError) -> stat {
        var status = stat()
        try check("fstat", Int(unsafe fstat(descriptor, &status)))
        return status
    }

    /// Allocates disk space for the bytes from `start` to `end`; with `keepingSize`, the file's size does not change.
    ///
    /// - Throws: `ENOSPC` if the disk is full, and `EOPNOTSUPP` if the file system does not support it.
    package func allocate(from start: Int64, to end: Int64, keepingSize: Bool = true) throws(SystemError) {
        guard end > start else { return }
        while true {
            let result = fallocate(descriptor, keepingSize ? FALLOC_FL_KEEP_SIZE : 0, off_t(start), off_t(end - start))
            if result < 0, errno == EINTR { continue }
            return try check("fallocate", Int(result))
        }
    }

    /// A kind of lock on an open file description.
    ///
    /// The lock is released when the last copy of the descriptor is closed, in any process.
    enum OpenFileLock {
        case shared, exclusive, none

        /// The lock type for `fcntl`: `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
        var kind: CInt { self == .shared ? CInt(F_RDLCK) : self == .exclusive ? CInt(F_WRLCK) : CInt(F_UNLCK) }

        fileprivate var range: flock {
            var range = flock()
            range.l_type = Int16(kind)
            range.l_whence = Int16(SEEK_SET)
            return range
        }
    }

    /// Sets or removes the lock on the whole file; returns false if another lock conflicts with it.
    ///
    /// Ordinary record locks of other programs conflict with it too.
    func setLock(_ lock: OpenFileLock) throws(SystemError) -> Bool {
        var range = lock.range
        if unsafe fcntl(descriptor, F_OFD_SETLK, &range) == 0 { return true }
        guard errno == EAGAIN || errno == EACCES else {
            throw SystemError(call: "fcntl(F_OFD_SETLK)", number: errno, path: path)
        }
        return false
    }

    /// Whether another process has the file locked exclusively.
    func isLockedExclusively() throws(SystemError) -> Bool { try conflicts(with: .shared) }

    /// Whether a shared or exclusive lock on this file is held through another open file description.
    func isLocked() throws(SystemError) -> Bool { try conflicts(with: .exclusive) }

    /// Like ``isLocked()``, but ignores the ordinary record locks of this process, such as LMDB's.
    package func isLockedByAnotherProcess() throws(SystemError) -> Bool {
        try conflicts(with: .exclusive, command: F_GETLK)
    }

    private func conflicts(with lock: OpenFileLock, command: CInt = F_OFD_GETLK) throws(SystemError) -> Bool {
        var range = lock.range
        try check("fcntl(GETLK)", Int(unsafe fcntl(descriptor, command, &range)))
        return range.l_type != Int16(F_UNLCK)
    }

    /// Whether the descriptor is a pipe or a socket, whose data cannot be read a second time.
    package var isStream: Bool { unreadBytesRequest != nil }

    /// Whether the descriptor is a character device, such as a terminal or `/dev/null`.
    package var isCharacterDevice: Bool { (try? status()).map { $0.st_mode & S_IFMT == S_IFCHR } ?? false }

    /// Whether the descriptor is a terminal.
    package var isTerminal: Bool { isatty(descriptor) == 1 }
}

private let FALLOC_FL_KEEP_SIZE: CInt = 1
private let F_OFD_GETLK: CInt = 36
private let F_OFD_SETLK: CInt = 37
