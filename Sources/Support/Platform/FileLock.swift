private import Glibc

/// An exclusive lock on a file, independent of the file's name: a file can have names in several directories.
///
/// It is an open file description lock. An ordinary lock like LMDB's would be released when any code in the process
/// opens and closes the same file. The lock ends with its process, for any reason. A child made by `fork` closes its
/// copy of the descriptor at once, because it would otherwise keep the lock after its parent has ended.
package final class FileLock: Sendable {
    /// The result of an attempt to lock the file.
    package enum Attempt: Sendable {
        /// This process holds the lock.
        case held(FileLock)
        /// The file is locked by another process, or by this one through another name.
        case busy(File)
    }

    let file: File
    package let identity: FileIdentity
    private let process = System.processID

    private init(_ file: File, _ identity: FileIdentity) { (self.file, self.identity) = (file, identity) }

    /// Whether this process took the lock: a child made by `fork` has neither the lock nor the descriptor.
    var isOwn: Bool { System.processID == process }

    deinit {
        // Unlock explicitly. Closing the descriptor is not enough: a program that this process is starting has copies
        // of all descriptors until it runs, and they would keep the lock.
        if isOwn { _ = try? file.setLock(.none) }
        ForkTable.unregister(file.descriptor)
    }

    /// Tries to lock the file at `path` exclusively; a missing file is created with the same owner as the file `data`.
    ///
    /// - Throws: `ELOOP` for a symbolic link.
    package static func attempt(
        _ path: String,
        beside data: String,
        _ patience: LockWait = .none
    ) throws(SystemError) -> Attempt {
        try attempt(path, beside: data, access: O_RDWR, kind: .exclusive, wait: patience) { _ in nil }
    }

    /// Opens the file at `path` with the access mode `access`, and tries to take a shared or exclusive lock on it.
    static func attempt(
        _ path: String,
        beside data: String,
        access: CInt,
        kind lock: File.OpenFileLock,
        wait patience: LockWait,
        holder: (File) -> String?
    ) throws(SystemError) -> Attempt {
        let file = try ForkTable.register { () throws(SystemError) in
            try File.open(path, access, beside: data)
        }
        var isHeld = false
        defer { if !isHeld { ForkTable.unregister(file.descriptor) } }
        let identity = try file.identity()
        isHeld = try patience.acquire(lock, of: file, holder: holder)
        return isHeld ? .held(FileLock(file, identity)) : .busy(file)
    }

    /// Whether any process holds the lock of the file at `path`; this takes no lock.
    package static func isHeld(_ path: String) throws(SystemError) -> Bool {
        try File.openAnnounced(path).isLockedExclusively()
    }
}

/// The descriptors that a child made by `fork` must close.
///
/// A `pthread_atfork` handler takes the table's lock, so no fork can happen between opening a descriptor and
/// registering it. The child then closes all registered descriptors.
enum ForkTable {
    private static let descriptors: Lock<Set<CInt>> = {
        // The child's handler also empties the set, in place because it must not allocate memory. Otherwise the child
        // would reuse these descriptor numbers for its own files, and its next fork would close them.
        _ = pthread_atfork(
            { descriptors.hold() },
            { descriptors.release() },
            {
                descriptors.release()
                descriptors.withLock { while let descriptor = $0.popFirst() { Glibc.close(descriptor) } }
            }
        )
        return Lock([])
    }()

    /// Opens a descriptor with `body`, and adds it to the table.
    static func register(_ body: () throws(SystemError) -> File) throws(SystemError) -> File {
        try descriptors.withLock { (descriptors) throws(SystemError) in
            let file = try body()
            descriptors.insert(file.descriptor)
            return file
        }
    }

    static func unregister(_ descriptor: CInt) { descriptors.withLock { _ = $0.remove(descriptor) } }
}
