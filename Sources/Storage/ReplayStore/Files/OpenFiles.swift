private import Glibc
package import Platform

/// The places of an open data file and of the LOCK file beside it, as they were at opening.
///
/// The data file belongs to a store or to a receiver's store. If somebody removes a LOCK file, a second process can
/// lock a new one. Both processes then rely on what they have in memory, so the first one must stop writing. This type
/// notices such a change as long as the files are not put back. ``foreignWriter`` is for changes that were made before
/// they were put back.
package struct OpenFiles: Sendable {
    /// The absolute path of the data file.
    package let path: String
    /// The directory of both files, with a slash at the end.
    package let directory: String
    private let identity: FileIdentity?
    private let lockIdentity: FileIdentity?
    private let words: (what: String, kept: String)

    /// Notes where the files are.
    ///
    /// `what`: The kind of store that is open, for messages.
    /// `kept`: What the store has done with the writes that it keeps, for messages, such as "acknowledged".
    package init(_ file: File, of what: String, kept: String) {
        let path = FileSystem.realPath(file.path)
        self.path = path
        directory = path.lastIndex(of: "/").map { String(path[...$0]) } ?? "./"
        identity = try? file.identity()
        lockIdentity = try? FileSystem.identity(of: directory + "LOCK")
        words = (what, kept)
    }

    /// Whether the data file has left its place: its directory was removed, renamed or replaced.
    package var hasLeft: Bool { identity.map { FileSystem.hasLeft(path, $0) } ?? false }

    /// Whether the LOCK file was removed or replaced, so that another process can have locked a new one.
    package var lockHasLeft: Bool { lockIdentity.map { FileSystem.hasLeft(directory + "LOCK", $0) } ?? false }

    /// Why the store refuses every change: its files were moved, replaced or removed.
    package var gone: HoldfastError? {
        let (what, kept) = words
        if hasLeft {
            return HoldfastError(
                code: .notFound,
                message:
                    "The \(what) is not at '\(directory)' any more: its directory was removed, renamed or replaced "
                    + "while it was open. Nothing was changed. Close the \(what). If the directory was renamed, "
                    + "everything \(kept) is in it: put it back, or open it where it is now."
            ).because(.movedStore)
        }
        guard lockHasLeft else { return nil }
        return HoldfastError(
            code: .inUse,
            message:
                "The LOCK file in '\(directory)' was removed or replaced while the \(what) was open, so another "
                + "process may have it open too. Nothing was changed. Close the \(what), and open it again when no "
                + "other process has it open. Never remove a LOCK file: it blocks nobody while no process holds it."
        )
    }

    /// The error when a transaction's number does not follow the last one, because another process has changed the
    /// file.
    package var foreignWriter: HoldfastError {
        HoldfastError(
            code: .inUse,
            message:
                "Another process has changed the \(words.what) while this one had it open, so its LOCK file was "
                + "removed or replaced. Find that process and stop it. Never remove a LOCK file."
        )
    }
}

/// Checks before each transaction whether the open files are still in their places.
///
/// To search for both paths takes a fifth of the time of a small transaction. So the search is skipped while the
/// directory's change time stays the same: it changes when a name in the directory is added, removed or renamed, and
/// when the directory itself is renamed. A rename of a directory further up does not change it, so the paths are
/// searched after 10 ms in any case.
struct OpenFilesWatch {
    private let directory: File?
    /// The directory's time of change when both files were last found.
    private var changed: Int64?
    /// The directory's time of change at the last look.
    private var seen: Int64?
    private var foundNanoseconds: UInt64 = 0

    private static let searchNanoseconds: UInt64 = 10_000_000
    /// How old a change time must be before an equal one proves that nothing has changed since.
    ///
    /// Two changes within a tick of the system's clock, at most 10 ms, get the same time.
    private static let tickNanoseconds: Int64 = 20_000_000

    init(_ files: OpenFiles) {
        directory = try? File(files.directory, O_RDONLY | O_DIRECTORY)
    }

    /// Whether the directory is as it was at the last search, so that no new one is needed.
    mutating func isUnchanged() -> Bool {
        seen = try? directory?.changed()
        guard let seen, seen == changed else { return false }
        return System.monotonicNanoseconds - foundNanoseconds < Self.searchNanoseconds
    }

    /// Notes that all files were found in their places after a call of ``isUnchanged()``.
    mutating func noteFound() {
        let isOld = seen.map { System.wallMilliseconds * 1_000_000 - $0 > Self.tickNanoseconds } ?? false
        (changed, foundNanoseconds) = (isOld ? seen : nil, System.monotonicNanoseconds)
    }
}
