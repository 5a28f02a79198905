private import Glibc

/// An exclusive or shared lock on a directory, implemented as a ``FileLock`` on its file `LOCK`.
///
/// The lock is released when the process ends for any reason. So the file can exist without being locked.
package final class DirectoryLock: Sendable {
    /// The result of an attempt to lock the directory.
    package enum Attempt: Sendable {
        /// This process holds the lock.
        case held(DirectoryLock)
        /// Another process holds the lock.
        ///
        /// `lastWriter` is the first line of the LOCK file, which identifies the last process that locked it
        /// exclusively.
        case busy(lastWriter: String)
    }

    private let lock: FileLock
    /// Whether the directory once had a complete store.
    ///
    /// If this is true and the data file is missing, the data file has been lost.
    package let hadStore: Bool

    /// Whether the last holder recorded that it closed the store without an error.
    ///
    /// If it is false, that holder was killed or failed, or there was no earlier holder.
    package let wasClosedCleanly: Bool

    /// Whether the last holder closed the store without an error, or the LOCK file names no earlier holder.
    package let wasClosed: Bool

    /// Whether the LOCK file did not exist before this lock was taken.
    package let isNew: Bool

    /// `before`: The previous text of the LOCK file; a shared lock does not read it, and uses the default.
    private init(_ lock: FileLock, before: String = storeLine + closedLine, isNew: Bool = false) {
        self.lock = lock
        hadStore = Self.hasStoreLine(before)
        wasClosedCleanly = before.hasSuffix(Self.closedLine)
        wasClosed = wasClosedCleanly || before.isEmpty
        self.isNew = isNew
    }

    /// Tries to lock `directory`.
    ///
    /// A missing LOCK file is created with the same owner as the data file at the path `data`. Only the holder of the
    /// lock may remove the LOCK file. A process that was waiting on the removed file then locks the new file of that
    /// name.
    package static func attempt(
        _ directory: String,
        beside data: String,
        _ patience: LockWait = .none
    ) throws(SystemError) -> Attempt {
        let isNew = !FileSystem.exists(directory + "/LOCK")
        let lock: FileLock
        switch try attempt(directory, beside: data, access: O_RDWR, kind: .exclusive, wait: patience) {
        case .held(let held): lock = held
        case .busy(let file): return .busy(lastWriter: try writer(file))
        }
        let file = lock.file
        let before = String(decoding: try file.read(atMost: 1024, at: 0), as: UTF8.self)
        // The text is only informative, so ignore errors: on a full disk, the old text remains.
        let text = Array((ownerLine() + (hasStoreLine(before) ? storeLine : "")).utf8)
        try? file.write(text)
        try? file.truncate(to: Int64(text.count))
        return .held(DirectoryLock(lock, before: before, isNew: isNew))
    }

    /// Opens the LOCK file of `directory`, creates it if necessary, and tries to lock it.
    ///
    /// If the file was removed before the lock was granted, this tries again with the new file of that name.
    private static func attempt(
        _ directory: String,
        beside data: String,
        access: CInt,
        kind: File.OpenFileLock,
        wait patience: LockWait
    ) throws(SystemError) -> FileLock.Attempt {
        var triesLeft = 16
        while true {
            let attempt = try FileLock.attempt(
                directory + "/LOCK",
                beside: data,
                access: access,
                kind: kind,
                wait: patience
            ) {
                try? writer($0)
            }
            triesLeft -= 1
            guard case .held(let lock) = attempt, triesLeft > 0,
                FileSystem.isRemovedOrReplaced(lock.file.path, lock.identity)
            else {
                return attempt
            }
        }
    }

    private static let storeLine = "a store is here\n"
    private static let closedLine = "closed\n"

    /// Whether `directory` once had a complete store, according to its LOCK file; this takes no lock.
    package static func hadStore(in directory: String) -> Bool { hasStoreLine(text(in: directory)) }

    /// Whether the last holder recorded that it closed the store in `directory` without an error; this takes no lock.
    package static func wasClosedCleanly(in directory: String) -> Bool { text(in: directory).hasSuffix(closedLine) }

    private static func text(in directory: String) -> String {
        let bytes = try? File(regular: directory + "/LOCK", O_RDONLY | O_NOFOLLOW).read(atMost: 1024, at: 0)
        return String(decoding: bytes ?? [], as: UTF8.self)
    }

    /// Whether the LOCK file's text contains `storeLine`, which records that the directory had a complete store.
    ///
    /// It compares bytes, because a search by `Character` would take longer than locking the file.
    private static func hasStoreLine(_ text: String) -> Bool {
        let (bytes, line) = (Array(text.utf8), Array(storeLine.utf8))
        return bytes.indices.contains { bytes[$0...].starts(with: line) }
    }

    package func recordStoreExists() throws(SystemError) {
        if !hadStore { try lock.file.write(Array(Self.storeLine.utf8)) }
    }

    /// Records for the next holder that this one closed the store without an error.
    package func recordCleanClose() throws(SystemError) {
        if lock.isOwn { try lock.file.write(Array(Self.closedLine.utf8)) }
    }

    /// Tries to take a shared lock on `directory`, which keeps writers out, but allows other shared locks.
    ///
    /// A missing LOCK file is created with the same owner as the file `data`. An existing one is not changed.
    ///
    /// - Returns: Nil if the file does not exist and cannot be created: no writer has used the directory, and none can.
    package static func attemptShared(
        _ directory: String,
        beside data: String,
        _ patience: LockWait = .none
    ) throws(SystemError) -> Attempt? {
        do throws(SystemError) {
            switch try attempt(directory, beside: data, access: O_RDONLY, kind: .shared, wait: patience) {
            case .held(let lock): return .held(DirectoryLock(lock))
            case .busy(let file): return .busy(lastWriter: try writer(file))
            }
        } catch {
            let isForbidden = error.number == EACCES || error.number == EROFS
            guard isForbidden, FileSystem.exists(directory), !FileSystem.exists(directory + "/LOCK") else {
                throw error
            }
            return nil
        }
    }

    /// The LOCK file's description of the process that has `directory` locked exclusively; nil if no process has.
    ///
    /// This takes no lock, and ignores shared locks.
    package static func exclusiveHolder(of directory: String) throws(SystemError) -> String? {
        guard FileSystem.exists(directory + "/LOCK") else { return nil }
        let file = try File(regular: directory + "/LOCK", O_RDONLY | O_NOFOLLOW)
        guard try file.isLockedExclusively() else { return nil }
        return try writer(file)
    }

    /// Whether a process is waiting for the lock of `directory`.
    package static func hasWaiters(_ directory: String) -> Bool {
        (try? File(directory, O_RDONLY | O_DIRECTORY).isLocked()) ?? false
    }

    /// The LOCK file's text about its last writer, limited to printable characters, because it is shown in messages.
    private static func writer(_ file: File) throws(SystemError) -> String {
        let text = try file.read(atMost: 256, at: 0).prefix { $0 >= 0x20 && $0 < 0x7F }
        return text.isEmpty ? "unknown" : String(decoding: text, as: UTF8.self)
    }

    /// The line that identifies this process in the LOCK file, because the kernel does not report a lock's holder.
    private static func ownerLine() -> String {
        // The start time disambiguates reused PIDs, and the boot ID disambiguates reboots.
        let process = (try? File("/proc/self/stat", O_RDONLY).read(atMost: 4096)) ?? []
        let afterName = process.lastIndex(of: UInt8(ascii: ")")).map { process[($0 + 1)...] } ?? []
        let fields = afterName.split(separator: UInt8(ascii: " "), maxSplits: 20)
        let start = fields.count > 19 ? String(decoding: fields[19], as: UTF8.self) : "unknown"
        let boot = firstLine("/proc/sys/kernel/random/boot_id")
        return "pid \(getpid()), start \(start), boot \(boot), host \(System.hostName)\n"
    }

    private static func firstLine(_ path: String) -> String {
        let bytes = (try? File(path, O_RDONLY).read(atMost: 256)) ?? []
        return bytes.isEmpty ? "unknown" : String(decoding: bytes.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self)
    }
}
