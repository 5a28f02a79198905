private import Glibc
package import HoldfastPlatform

/// Waits for another process to release a store, and reserves it for this process.
///
/// The locks are handed over to this process's next ``StoreDirectory``. Releasing them in between would make this
/// process queue behind all other waiters again.
package enum StoreReservation {
    struct Locks: Sendable {
        var directory: DirectoryLock
        var data: FileLock?
    }

    private static let kept = Lock<[FileIdentity: Locks]>([:])

    /// Waits until no other process has the store at `path` open, or until `patience` times out.
    ///
    /// After a timeout, opening the store fails with an error that names the other process.
    ///
    /// - Returns: Whether this process has the locks.
    @discardableResult
    package static func acquire(_ path: String, _ patience: LockWait) throws(HoldfastError) -> Bool {
        try DataFile.checkLibrary()
        let data = path + "/" + DataFile.name
        let locks = try system { () throws(SystemError) -> Locks? in
            guard case .held(let directory) = try DirectoryLock.attempt(path, beside: data, patience),
                FileSystem.exists(data), case .held(let file) = try FileLock.attempt(data, beside: data, patience)
            else { return nil }
            return Locks(directory: directory, data: file)
        }
        guard let locks else { return false }
        let identity = try system { () throws(SystemError) in try FileSystem.identity(of: path) }
        kept.withLock { $0[identity] = locks }
        return true
    }

    /// Removes and returns the locks that ``acquire(_:_:)`` acquired for the directory with this identity; nil if there
    /// are none.
    static func takeLocks(for identity: FileIdentity) -> Locks? { kept.withLock { $0.removeValue(forKey: identity) } }
}
