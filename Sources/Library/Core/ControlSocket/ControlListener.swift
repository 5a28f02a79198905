private import Glibc
internal import HoldfastPlatform
internal import Logging
internal import ReplayStore

/// The listening socket of a ``ControlServer``, and its socket file in the store's directory.
final class ControlListener: Sendable {
    private typealias Bound = (socket: UnixSocket, identity: FileIdentity)

    private let path: String
    private let directory: FileIdentity
    private let logger: Logger
    private let process = System.processID
    /// The listening socket and the identity of its file.
    ///
    /// ``remove()`` sets this to nil, so that the descriptor is closed as soon as the server's thread releases the
    /// socket.
    private let bound = Lock<Bound?>(nil)
    /// Whether ``remove()`` has been called; it is read while the lock of `bound` is held.
    private let isRemoved = Lock(false)

    /// Listens in `directory`; the socket gets the owner and the permissions of the file `data`.
    init(in directory: String, beside data: String, _ logger: Logger) throws(SystemError) {
        path = FileSystem.realPath(directory) + "/" + DataFile.socketName
        self.directory = try FileSystem.identity(of: directory)
        self.logger = logger
        // Remove the stale socket file of a process that was killed.
        if FileSystem.isSocket(path) { try FileSystem.remove(path) }
        do throws(SystemError) {
            let first = try Self.bind(path, beside: data)
            bound.withLock { $0 = first }
        } catch {
            // A full XFS cannot create a file. The server keeps trying, as it does for a deleted socket.
            guard error.number == ENOSPC || error.number == EDQUOT else { throw error }
            logger.warning(
                "The disk has no room for the control socket, which will be created as soon as there is space",
                metadata: ["holdfast.path": "\(path)"]
            )
        }
    }

    deinit { _ = remove() }

    private static func bind(_ path: String, beside data: String) throws(SystemError) -> Bound {
        (try UnixSocket(listeningAt: path, beside: data), try FileSystem.identity(of: path))
    }

    /// The current socket; nil while the disk has no room for it, and after ``remove()``.
    var socket: UnixSocket? { bound.withLock { $0?.socket } }

    /// Whether the socket file has been deleted, or could not be created.
    ///
    /// It is false if the store's directory was moved or replaced, because the old path may now belong to another
    /// store.
    var isMissing: Bool {
        !FileSystem.exists(path) && !FileSystem.isRemovedOrReplaced(FileSystem.parent(of: path), directory)
    }

    /// Creates the missing socket; a failure is ignored, because the server calls this periodically.
    func restore(for store: ReplayStore) {
        let data = store.files.path
        bound.withLock { bound in
            // If the data file is gone too, the whole directory is being deleted, so do not recreate the socket.
            guard !isRemoved.withLock({ $0 }), FileSystem.exists(data), let new = try? Self.bind(path, beside: data)
            else { return }
            guard exchange(&bound, with: new) != nil else {
                return logger.notice("The control socket has been created", metadata: ["holdfast.path": "\(path)"])
            }
            logger.warning(
                "The control socket was deleted, and has been recreated",
                metadata: ["holdfast.path": "\(path)"]
            )
        }
    }

    /// Unlinks the socket file and returns the socket; nil if there is none.
    func remove() -> UnixSocket? {
        // In the child of a fork, do nothing: the socket file belongs to the parent process.
        guard process == System.processID else { return nil }
        isRemoved.withLock { $0 = true }
        guard let last = bound.withLock({ $0.take() }) else { return nil }
        if !FileSystem.isRemovedOrReplaced(path, last.identity) { try? FileSystem.remove(path) }
        return last.socket
    }
}
