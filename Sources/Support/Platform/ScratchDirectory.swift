internal import Glibc

/// A temporary directory for a large file, which does not stay for good if its process is killed.
///
/// The process holds a lock on a file in the directory. The kernel releases that lock when the process ends, so the next
/// process can tell an abandoned directory from one that is in use, and removes it.
package final class ScratchDirectory: Sendable {
    package let path: String
    private let lock: File

    private static let prefix = "holdfast-scratch-"
    private static let lockName = "/SCRATCH"

    /// Creates a directory in `parent`, after removing the abandoned ones there.
    package init(in parent: String) throws(SystemError) {
        Self.removeAbandoned(in: parent)
        let path = "\(parent)/\(Self.prefix)\(UInt64.random(in: 0...(.max)))"
        try FileSystem.makeDirectory(path)
        do throws(SystemError) {
            // The file gets its name only once it is locked, so that the directory never looks abandoned.
            let lock = try File(path + Self.lockName + ".new", O_RDWR | O_CREAT | O_EXCL)
            _ = try lock.setLock(.exclusive)
            try FileSystem.rename(lock.path, to: path + Self.lockName)
            (self.path, self.lock) = (path, lock)
        } catch {
            try? FileSystem.removeTree(path)
            throw error
        }
    }

    /// Removes the directory with everything in it.
    package func remove() { try? Self.remove(path) }

    /// Removes this user's scratch directories in `parent` whose processes have ended.
    package static func removeAbandoned(in parent: String) {
        for name in (try? FileSystem.names(in: parent)) ?? [] where name.hasPrefix(prefix) {
            let path = parent + "/" + name
            guard !FileSystem.isLink(path), (try? FileSystem.owner(of: path)) == geteuid(),
                (try? File(regular: path + lockName, O_RDONLY).isLocked()) == false
            else { continue }
            try? remove(path)
        }
    }

    /// Removes the lock file last, so that the directory is still recognised if the removal is interrupted.
    private static func remove(_ path: String) throws(SystemError) {
        for child in try FileSystem.names(in: path).map({ path + "/" + $0 }) where child != path + lockName {
            if (try? FileSystem.remove(child)) == nil { try FileSystem.removeTree(child) }
        }
        try FileSystem.removeTree(path)
    }
}
