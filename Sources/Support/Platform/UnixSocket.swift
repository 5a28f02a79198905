// Unsafe: the system calls take pointers to an address or a buffer that is valid for the call, with its length.

private import CHoldfastPlatform
private import Glibc

/// A listening or connected Unix domain stream socket.
///
/// No call blocks, except ``wait(until:milliseconds:)``. The child of a fork closes the socket, so that the peer
/// notices when this process exits.
@safe package final class UnixSocket: Sendable {
    /// What a socket can be ready for.
    package enum Readiness: Sendable {
        case readable, writable

        var events: Int16 { Int16(self == .readable ? POLLIN : POLLOUT) }
    }

    let file: File

    private init(_ path: String, _ call: String, _ make: () -> CInt) throws(SystemError) {
        file = try ForkTable.register { () throws(SystemError) in
            let descriptor = make()
            guard descriptor >= 0 else { throw SystemError(call: call, number: errno, path: path) }
            return File(adopting: descriptor, path: path)
        }
    }

    deinit { ForkTable.unregister(file.descriptor) }

    private static let flags = CInt(SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue)

    private convenience init(_ path: String) throws(SystemError) {
        try self.init(path, "socket") { socket(AF_UNIX, CInt(SOCK_STREAM.rawValue) | Self.flags, 0) }
    }

    /// Listens on a new socket at `path`, which gets the owner, the group and the permissions of the file `data`.
    package convenience init(listeningAt path: String, beside data: String) throws(SystemError) {
        let owner = try FileOwner(ofFilesBeside: data)
        try self.init(path)
        // `bind` gives the socket file these permissions, minus the umask.
        _ = fchmod(file.descriptor, 0o600)
        try unsafe withAddress("bind") { unsafe bind($0, $1, $2) }
        do throws(SystemError) {
            // Nobody can connect before `listen`, so the initial permissions are harmless.
            try owner.apply(toSocket: path)
            guard listen(file.descriptor, 128) == 0 else { throw failure("listen") }
        } catch {
            try? FileSystem.remove(path)
            throw error
        }
    }

    /// Connects to the socket at `path`.
    ///
    /// - Throws: `ENOENT` if there is no socket, `ECONNREFUSED` if nothing listens on it, and `EAGAIN` if its backlog
    ///   is full.
    package convenience init(connectingTo path: String) throws(SystemError) {
        try self.init(path)
        try unsafe withAddress("connect") { unsafe connect($0, $1, $2) }
    }

    private func withAddress(
        _ call: String,
        _ body: (CInt, UnsafePointer<sockaddr>, socklen_t) -> CInt
    ) throws(SystemError) {
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        var name = Array(file.path.utf8)
        var directory: File?
        defer { withExtendedLifetime(directory) {} }
        if name.count >= MemoryLayout.size(ofValue: address.sun_path) {
            // The path is too long for `sun_path`, so reach the socket through a descriptor of its directory.
            let opened = try File(FileSystem.parent(of: file.path), O_RDONLY | O_DIRECTORY)
            directory = opened
            name = Array("/proc/self/fd/\(opened.descriptor)/\(file.path.split(separator: "/").last ?? "")".utf8)
        }
        unsafe withUnsafeMutableBytes(of: &address.sun_path) { unsafe $0.copyBytes(from: name) }
        let result = unsafe withUnsafePointer(to: address) { pointer in
            unsafe pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                unsafe body(file.descriptor, $0, socklen_t(MemoryLayout<sockaddr_un>.size))
            }
        }
        guard result == 0 else { throw failure(call) }
    }

    private func failure(_ call: String) -> SystemError { SystemError(call: call, number: errno, path: file.path) }

    /// Accepts the next connection; returns nil if none is pending.
    package func accept() throws(SystemError) -> UnixSocket? {
        do throws(SystemError) {
            return try UnixSocket(file.path, "accept") { accept4(file.descriptor, nil, nil, Self.flags) }
        } catch {
            guard [EAGAIN, EINTR, ECONNABORTED].contains(error.number) else { throw error }
            return nil
        }
    }

    /// At most `count` bytes that have arrived; nil if there are none yet, and empty at the end of the connection.
    package func receive(atMost count: Int) -> [UInt8]? {
        do throws(SystemError) { return try file.read(atMost: count) } catch {
            return error.number == EAGAIN ? nil : []
        }
    }

    /// Sends as many of `bytes` from `start` on as fit now, and returns their number; nil if the connection has ended.
    package func send(_ bytes: [UInt8], from start: Int) -> Int? {
        let sent = unsafe bytes.withUnsafeBytes { buffer in
            // Without `MSG_NOSIGNAL`, sending on a closed connection would end the process with SIGPIPE.
            unsafe Glibc.send(
                file.descriptor,
                buffer.baseAddress?.advanced(by: start),
                buffer.count - start,
                CInt(MSG_NOSIGNAL)
            )
        }
        return sent >= 0 ? sent : errno == EAGAIN || errno == EINTR ? 0 : nil
    }

    /// Blocks this thread until the socket is ready or closed; returns false on timeout.
    ///
    /// A time of -1 means no limit.
    package func wait(until readiness: Readiness, milliseconds: Int64) -> Bool {
        var polls = [pollfd(fd: file.descriptor, events: readiness.events, revents: 0)]
        while true {
            let ready = unsafe poll(&polls, 1, CInt(clamping: milliseconds))
            if ready >= 0 || errno != EINTR { return ready != 0 }
        }
    }

    /// Shuts down the receiving side, which wakes any reader and stops the peer from sending.
    package func shutDownInput() { shutdown(file.descriptor, CInt(SHUT_RD)) }

    /// Shuts down the connection in both directions, which wakes any waiter.
    package func shutDown() { shutdown(file.descriptor, CInt(SHUT_RDWR)) }

    /// The PID of the peer; nil if it is not visible in this PID namespace, as in another container.
    package var peer: Int32? {
        let process = holdfast_peer(file.descriptor)
        return process > 0 ? process : nil
    }
}
