private import Glibc
internal import HoldfastPlatform
internal import ReplayFormat
internal import ReplayStore

/// A replica's directory, which contains one or more stores and a file `CURRENT` that names the active one.
///
/// A new store is completed first, and is then activated by replacing `CURRENT` with an atomic rename. `CURRENT`
/// therefore never names a partly written store.
///
/// The directory may have files of the application too. A name alone therefore never shows that a store may be deleted.
struct ReplicaDirectory: Sendable {
    /// The absolute path, which stays valid if the process changes its working directory.
    let path: String
    /// The path as the caller named it.
    let givenPath: String
    /// The directory and the machine, for messages about disk space.
    let location: String

    static let pointer = "CURRENT"
    private static let nextPointer = pointer + ".new"
    fileprivate static let marker = "NEEDS_SNAPSHOT"
    /// The file that keeps a replica from starting after no state had a majority.
    static let divergedMarker = "DIVERGED"
    /// The file that says why the replica has stopped, until it is opened again.
    fileprivate static let stoppedMarker = "REPLICA_STOPPED"
    /// The file that records that a running plug has ignored an older snapshot, until a rollback.
    fileprivate static let ignoredRestoreMarker = "RESTORE_IGNORED"
    /// The file that exists from such a restore until the plug has marked the secondaries.
    private static let pendingMarksMarker = "MARKS_PENDING"
    private static let storePrefix = "store-"
    /// The name prefix of a damaged or diverged store that the replica no longer uses, but keeps for diagnosis.
    private static let setAsidePrefix = "set-aside-"
    /// The name prefix of a store that is being deleted.
    private static let discardedPrefix = "holdfast-discarded-"
    /// The prefix of an empty marker file, whose name ends in the number of a store that had diverged.
    private static let wrongPrefix = "wrong-"

    /// Opens the directory, or creates it.
    init(_ path: String) throws(HoldfastError) {
        try DataFile.checkLibrary()
        if !FileSystem.exists(path) {
            try system { () throws(SystemError) in
                try FileSystem.makeDirectory(path)
                try FileSystem.syncDirectoryEntry(of: path)
            }
        }
        self.path = FileSystem.realPath(path)
        givenPath = path
        location = FileSystem.location(of: path)
        let names = try system { () throws(SystemError) in try FileSystem.names(in: path) }
        guard names.contains(Self.pointer) || !names.contains("data.mdb") else {
            throw HoldfastError(
                code: .alreadyExists,
                message: "'\(path)' is the directory of a store, not of a replica. Give the replica its own directory."
            )
        }
    }

    /// The name of the current store; nil if there is none yet.
    func currentStoreName() throws(HoldfastError) -> String? {
        guard let name = try text(of: Self.pointer, atMost: 256)?.filter({ $0 != "\n" }) else { return nil }
        guard name.hasPrefix(Self.storePrefix), !name.contains("/") else {
            throw HoldfastError(
                code: .damaged,
                message:
                    "'\(path)/\(Self.pointer)' names no store of the replica. If that file belongs to another program, "
                    + "give the replica its own directory. Otherwise write the name of the replica's store into it, "
                    + "such as 'store-1'; the stores are in the same directory."
            )
        }
        return name
    }

    /// Reads at most `count` bytes of a file in the directory as text; nil if the file does not exist.
    func text(of name: String, atMost count: Int) throws(HoldfastError) -> String? {
        guard FileSystem.exists(path + "/" + name) else { return nil }
        return try system { () throws(SystemError) in
            String(decoding: try File(regular: path + "/" + name, O_RDONLY).read(atMost: count), as: UTF8.self)
        }
    }

    /// Makes a store the current one, durably.
    func setCurrentStore(_ name: String) throws(HoldfastError) { try write("\(name)\n", to: Self.pointer) }

    /// Removes a file if possible.
    func remove(_ name: String) { try? FileSystem.remove(path + "/" + name) }

    /// Replaces a small file in the directory atomically.
    func write(_ text: String, to name: String, durably: Bool = true) throws(HoldfastError) {
        let next = path + "/" + name + ".new"
        try system { () throws(SystemError) in
            if FileSystem.exists(next) { try FileSystem.remove(next) }
            let file = try File(next, O_RDWR | O_CREAT | O_EXCL)
            try file.write(Array(text.utf8))
            if durably { try file.sync() }
            try FileSystem.rename(next, to: path + "/" + name)
            if durably { try FileSystem.syncDirectory(path) }
        }
    }

    /// The first unused name above those of the current store and of all that were set aside or have diverged.
    func nextName() throws(HoldfastError) -> String {
        let names = try system { () throws(SystemError) in try FileSystem.names(in: path) }
        let earlier = [Self.setAsidePrefix, Self.wrongPrefix].flatMap { prefix in
            names.compactMap { Self.number(in: $0, after: prefix) }
        }
        let current = try currentStoreName().flatMap { Self.number(in: $0, after: Self.storePrefix) }
        var number = max(earlier.max() ?? 0, current ?? 0) + 1
        while names.contains(Self.storePrefix + String(number)) { number += 1 }
        return Self.storePrefix + String(number)
    }

    /// The number in a name that consists of `prefix` and a number; nil for any other name.
    private static func number(in name: String, after prefix: String) -> Int? {
        name.hasPrefix(prefix) ? UInt32(name.dropFirst(prefix.count)).map { Int($0) } : nil
    }

    func storePath(_ name: String) -> String { path + "/" + name }

    /// The names of all stores in the directory, except those that were set aside.
    func storeNames() throws(HoldfastError) -> [String] {
        try system { () throws(SystemError) in try FileSystem.names(in: path) }.filter {
            $0.hasPrefix(Self.storePrefix)
        }
    }

    /// The superblock of the named store; nil if that is no readable store.
    func superblock(of name: String) -> Superblock? {
        try? StoreReader.open(storePath(name)).withSnapshot { $0.superblock }
    }

    /// Removes temporary directories, and the stores that a crash before or after a switch has left.
    ///
    /// Those belong to the log `cluster`, and their numbers adjoin that of the current store. A copy that an operator has
    /// made under another name stays. Only the process that has opened the current store may call this.
    func removeOthers(than name: String, cluster: [UInt8]) {
        try? FileSystem.remove(path + "/" + Self.nextPointer)
        ScratchDirectory.removeAbandoned(in: path)
        for other in (try? FileSystem.names(in: path)) ?? []
        where Self.number(in: other, after: Self.discardedPrefix) != nil {
            if !FileSystem.isLink(storePath(other)) { try? FileSystem.removeTree(storePath(other)) }
        }
        guard let current = Self.number(in: name, after: Self.storePrefix), let names = try? storeNames() else {
            return
        }
        for step in [-1, 1] {
            let neighbours = sequence(first: current + step) { $0 + step }.lazy.map { Self.storePrefix + String($0) }
            for other in neighbours.prefix(while: { names.contains($0) }) {
                guard !FileSystem.isLink(storePath(other)), let found = superblock(of: other), found.backedUp == nil
                else { continue }
                if found.mode == .replicated(cluster: cluster) { removeStore(other) }
            }
        }
    }

    /// Removes a store that the replica has created; after a failure, the next start tries again.
    func removeStore(_ name: String) {
        // After a crash, the rest of a store no longer shows whose it was, so its name must say that it may be deleted.
        let discarded = path + "/" + Self.discardedPrefix + number(of: name)
        // A full disk can refuse even the rename, and then needs the space most.
        let isRenamed = (try? FileSystem.rename(storePath(name), to: discarded)) != nil
        try? FileSystem.syncDirectory(path)
        try? FileSystem.removeTree(isRenamed ? discarded : storePath(name), last: DataFile.name)
    }

    // MARK: Recording why the replica has stopped

    /// Leaves the reason for `holdfast doctor`; the disk may be what has failed, so an error is ignored.
    func markStopped(_ error: HoldfastError) { try? write("\(error)", to: Self.stoppedMarker) }

    func clearStopped() { remove(Self.stoppedMarker) }

    // MARK: Recording an ignored restore

    /// Records the restore; the engine's restore must not fail for that, and the log has a warning too.
    func markIgnoredRestore(of index: UInt64, applied: UInt64) {
        let text = "A snapshot of index \(index) was ignored, because index \(applied) had been applied.\n"
        for name in [Self.ignoredRestoreMarker, Self.pendingMarksMarker] { try? write(text, to: name) }
    }

    func clearIgnoredRestore() {
        clearPendingMarks()
        remove(Self.ignoredRestoreMarker)
    }

    var hasPendingMarks: Bool { FileSystem.exists(path + "/" + Self.pendingMarksMarker) }

    func clearPendingMarks() { remove(Self.pendingMarksMarker) }

    // MARK: Recovering from a damaged or diverged state

    /// The reason why the replica must install a snapshot before it can continue; nil if it needs none.
    func reasonForSnapshot() throws(HoldfastError) -> String? { try text(of: Self.marker, atMost: 4096) }

    /// Durably creates the file `NEEDS_SNAPSHOT`, which asks the next start to replace the store.
    func markNeedsSnapshot(_ reason: String) throws(HoldfastError) {
        guard !FileSystem.exists(path + "/" + Self.marker) else { return }
        try system { () throws(SystemError) in
            let file = try File(path + "/" + Self.marker, O_RDWR | O_CREAT)
            try file.write(Array(reason.utf8.prefix(4096)))
            try file.sync()
            try FileSystem.syncDirectory(path)
        }
    }

    /// Records durably that the named store has diverged, so that snapshots taken from it are refused from now on.
    func markDiverged(_ name: String) throws(HoldfastError) {
        try system { () throws(SystemError) in
            _ = try File(path + "/" + Self.wrongPrefix + number(of: name), O_RDWR | O_CREAT)
            try FileSystem.syncDirectory(path)
        }
    }

    /// Whether the named store was recorded as diverged from the other replicas; it may have been deleted since.
    func hasDiverged(_ name: String) -> Bool { FileSystem.exists(path + "/" + Self.wrongPrefix + number(of: name)) }

    private func number(of store: String) -> Substring { store.dropFirst(Self.storePrefix.count) }

    /// Renames the current store, so that the replica starts with an empty one.
    func setAside() throws(HoldfastError) {
        let name = try currentStoreName()
        try system { () throws(SystemError) in
            if let name, FileSystem.exists(storePath(name)) {
                try FileSystem.rename(storePath(name), to: path + "/" + Self.setAsidePrefix + number(of: name))
            }
            if FileSystem.exists(path + "/" + Self.pointer) { try FileSystem.remove(path + "/" + Self.pointer) }
            try FileSystem.syncDirectory(path)
            // Remove `NEEDS_SNAPSHOT` last, so that the next start repeats these steps after a crash. Without that
            // file, a `CURRENT` that names a missing store would count as damage.
            if FileSystem.exists(path + "/" + Self.marker) { try FileSystem.remove(path + "/" + Self.marker) }
            try FileSystem.syncDirectory(path)
        }
    }
}

extension FailoverStateMachine {
    /// Whether the plug in the directory at `path` has ignored a restore while it ran, and was not rolled back since.
    package static func hasIgnoredRestore(at path: String) -> Bool {
        FileSystem.exists(path + "/" + ReplicaDirectory.ignoredRestoreMarker)
    }

    /// Why the replica in the directory at `path` has stopped; nil if it has not, or has been opened again since.
    package static func recordedFailure(at path: String) -> String? {
        let markers = [ReplicaDirectory.stoppedMarker, ReplicaDirectory.divergedMarker, ReplicaDirectory.marker]
        let bytes = markers.lazy.compactMap { try? File(regular: path + "/" + $0, O_RDONLY).read(atMost: 4096) }.first
        return bytes.map { String(decoding: $0, as: UTF8.self) }
    }
}
