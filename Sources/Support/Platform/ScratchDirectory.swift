internal import Glibc

/// A temporary directory for a large file, which does not stay for good if its process is killed.
///
/// The process holds a lock on a file in the directory. The kernel releases that lock when the process ends, so the next
/// process can tell an abandoned directory from one that is in use, and removes it.
package final class ScratchDirectory: Sendable {
    package let path: String
    private let lock: File

    private static let prefix = "holdfast-scratch-"
    private static let lockName = "SCRATCH"
    private static let newLockName = lockName + ".new"

    /// Creates a directory in `parent`, after removing the abandoned ones there.
    package init(in parent: String) throws(SystemError) {
        Self.removeAbandoned(in: parent)
        while true {
            let path = "\(parent)/\(Self.prefix)\(UInt64.random(in: 0...(.max)))"
            try FileSystem.makeDirectory(path)
            do throws(SystemError) {
                // The file gets its name only once it is locked, so that a directory in use never looks abandoned.
                let lock = try File("\(path)/\(Self.newLockName)", O_RDWR | O_CREAT | O_EXCL)
                _ = try lock.setLock(.exclusive)
                try FileSystem.rename(lock.path, to: "\(path)/\(Self.lockName)")
                (self.path, self.lock) = (path, lock)
                return
            } catch {
                try? FileSystem.removeTree(path)
                // Another caller has removed the directory before it had its lock.
                guard error.number == ENOENT else { throw error }
            }
        }
    }

    /// Removes the directory with everything in it.
    package func remove() { try? Self.remove(path) }

    /// Removes this user's scratch directories in `parent` whose processes have ended.
    package static func removeAbandoned(in parent: String) {
        for name in (try? FileSystem.names(in: parent)) ?? [] where name.hasPrefix(prefix) {
            let path = parent + "/" + name
            guard !FileSystem.isLink(path), (try? FileSystem.owner(of: path)) == geteuid() else { continue }
            if (try? File(regular: "\(path)/\(lockName)", O_RDONLY).isLocked()) == false {
                try? remove(path)
            } else {
                // A process was killed before it had created the lock, or after it had removed it. `rmdir` fails unless
                // the directory is empty.
                try? FileSystem.remove("\(path)/\(newLockName)")
                try? FileSystem.removeDirectory(path)
            }
        }
    }

    /// Removes the lock file last, so that the directory is still recognised if the removal is interrupted.
    private static func remove(_ path: String) throws(SystemError) {
        try FileSystem.removeTree(path, last: lockName)
    }
}
