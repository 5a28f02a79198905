private import Glibc
package import HoldfastPlatform

/// The paths and file identities (device and inode) that a data file and its LOCK file had when they were opened.
///
/// The data file belongs to a queue store or to a receiver's store. If the LOCK file is deleted, a second process can
/// create and lock a new one. Each process would then write according to its own in-memory state, so the first must
/// stop. This type detects a moved or replaced file unless the original is put back. In that case, a commit by the
/// other process is still detected by its transaction number and reported as ``foreignWriterError``.
package struct OpenFiles: Sendable {
    /// The absolute path of the data file.
    package let path: String
    /// The directory of both files, with a slash at the end.
    package let directory: String
    /// The identity of the data file, which a compaction changes.
    private let identity: Lock<FileIdentity?>
    private let lockIdentity: FileIdentity?
    private let words: (what: String, kept: String)

    /// Records the paths and identities of the files.
    ///
    /// The other two arguments are used in messages: `what` names the kind of store, and `kept` describes the writes
    /// that it has made durable, such as "acknowledged".
    package init(_ file: File, of what: String, kept: String) {
        let path = FileSystem.realPath(file.path)
        self.path = path
        directory = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "./"
        identity = Lock(try? file.identity())
        lockIdentity = try? FileSystem.identity(of: directory + "LOCK")
        words = (what, kept)
    }

    /// Whether the data file is no longer at its path, because its directory was removed, renamed or replaced.
    package var hasLeft: Bool {
        guard let expected = identity.withLock({ $0 }), FileSystem.isRemovedOrReplaced(path, expected) else {
            return false
        }
        // A compaction may have replaced the file since its identity was read.
        return identity.withLock { $0 == expected }
    }

    /// Renames `copy` over the data file, which then does not count as having left.
    func replaceDataFile(with copy: File) throws(SystemError) {
        let new = try copy.identity()
        try identity.withLock { (identity) throws(SystemError) in
            try FileSystem.rename(copy.path, to: path)
            identity = new
        }
    }

    /// Whether the LOCK file was removed or replaced, so that another process can have locked a new one.
    package var lockHasLeft: Bool {
        lockIdentity.map { FileSystem.isRemovedOrReplaced(directory + "LOCK", $0) } ?? false
    }

    /// The error to reject changes with if the files were moved, replaced or removed; otherwise nil.
    package var missingFileError: HoldfastError? {
        let (what, kept) = words
        if hasLeft {
            return HoldfastError(
                code: .notFound,
                message:
                    "The \(what) is not at '\(directory)' any more: its directory was removed, renamed or replaced "
                    + "while it was open. Nothing was changed. Close the \(what). If the directory was renamed, it "
                    + "still contains everything that was \(kept): rename it back, or open it at its new path."
            ).because(.movedStore)
        }
        guard lockHasLeft else { return nil }
        return HoldfastError(
            code: .inUse,
            message:
                "The LOCK file in '\(directory)' was removed or replaced while the \(what) was open, so another "
                + "process may have it open too. Nothing was changed. Close the \(what), and open it again when no "
                + "other process has it open. Never remove a LOCK file: the lock is released automatically when its "
                + "process exits."
        )
    }

    /// The error to throw when LMDB's transaction number has skipped ahead, which means that another process has
    /// committed to the data file.
    package var foreignWriterError: HoldfastError {
        HoldfastError(
            code: .inUse,
            message:
                "Another process has changed the \(words.what) while this one had it open, which means that the LOCK "
                + "file was removed or replaced. Find that process and stop it. Never remove a LOCK file."
        )
    }
}

/// Checks before each transaction that the open files are still at their paths.
///
/// Looking up both paths takes a fifth of the time of a small transaction, so the lookup is skipped while the
/// directory's ctime is unchanged. The ctime changes when an entry is added, removed or renamed, and when the directory
/// itself is renamed. Renaming an ancestor does not change it, so the paths are looked up again after 10 ms regardless.
struct OpenFilesWatch {
    private let directory: File?
    /// The directory's ctime when both files were last found at their paths; nil if it was then too recent to rely on.
    private var changed: Int64?
    /// The directory's ctime at the last check.
    private var seen: Int64?
    private var foundNanoseconds: UInt64 = 0

    private static let searchNanoseconds: UInt64 = 10_000_000
    /// The age, in nanoseconds, that a ctime must have before an equal value at a later check proves that the directory
    /// has not changed.
    ///
    /// Two changes within one tick of the kernel's clock, which is at most 10 ms, get the same timestamp.
    private static let tickNanoseconds: Int64 = 20_000_000

    init(_ files: OpenFiles) {
        directory = try? File(files.directory, O_RDONLY | O_DIRECTORY)
    }

    /// Returns whether the lookup of both paths can be skipped, because the last one was under 10 ms ago and the
    /// directory's ctime has not changed since.
    mutating func isUnchanged() -> Bool {
        seen = try? directory?.changeTime()
        guard let seen, seen == changed else { return false }
        return System.monotonicNanoseconds - foundNanoseconds < Self.searchNanoseconds
    }

    /// Records that all files were found at their paths after a call to ``isUnchanged()``.
    mutating func markVerified() {
        let isOld = seen.map { System.wallMilliseconds * 1_000_000 - $0 > Self.tickNanoseconds } ?? false
        (changed, foundNanoseconds) = (isOld ? seen : nil, System.monotonicNanoseconds)
    }
}
