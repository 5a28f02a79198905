private import Glibc
internal import HoldfastPlatform
internal import ReplayStore

/// A replica's directory, which contains one or more stores and a file `CURRENT` that names the active one.
///
/// A new store is completed first, and is then activated by replacing `CURRENT` with an atomic rename. `CURRENT`
/// therefore never names a partly written store.
struct ReplicaDirectory: Sendable {
    /// The absolute path, which stays valid if the process changes its working directory.
    let path: String
    /// The path as the caller named it.
    let givenPath: String
    /// The directory and the machine, for messages about disk space.
    let location: String

    static let pointer = "CURRENT"
    private static let nextPointer = pointer + ".new"
    private static let marker = "NEEDS_SNAPSHOT"
    /// The file that keeps a replica from starting after no state had a majority.
    static let divergedMarker = "DIVERGED"
    private static let storePrefix = "store-"
    private static let scratchPrefix = "scratch-"
    /// The name prefix of a damaged or diverged store that the replica no longer uses, but keeps for diagnosis.
    private static let setAsidePrefix = "set-aside-"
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
                    "'\(path)/\(Self.pointer)' names no store of the replica. Write the name of the replica's store "
                    + "into it, such as 'store-1'; the stores are in the same directory."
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

    /// Replaces a small file in the directory atomically and durably.
    func write(_ text: String, to name: String) throws(HoldfastError) {
        let next = path + "/" + name + ".new"
        try system { () throws(SystemError) in
            if FileSystem.exists(next) { try FileSystem.remove(next) }
            let file = try File(next, O_RDWR | O_CREAT | O_EXCL)
            try file.write(Array(text.utf8))
            try file.sync()
            try FileSystem.rename(next, to: path + "/" + name)
            try FileSystem.syncDirectory(path)
        }
    }

    /// An unused name for a new store.
    func nextName() throws(HoldfastError) -> String {
        let names = try system { () throws(SystemError) in try FileSystem.names(in: path) }
        let numbers = names.compactMap { name -> UInt64? in
            guard let dash = name.lastIndex(of: "-") else { return nil }
            return UInt64(name[name.index(after: dash)...])
        }
        return Self.storePrefix + String((numbers.max() ?? 0) + 1)
    }

    func storePath(_ name: String) -> String { path + "/" + name }

    /// The names of all stores in the directory, except those that were set aside.
    func storeNames() throws(HoldfastError) -> [String] {
        try system { () throws(SystemError) in try FileSystem.names(in: path) }.filter {
            $0.hasPrefix(Self.storePrefix)
        }
    }

    /// Creates a temporary directory in place of an old one with this name, and returns its path.
    func makeScratch(_ name: String) throws(HoldfastError) -> String {
        let scratch = path + "/" + Self.scratchPrefix + name
        if FileSystem.exists(scratch) { try system { () throws(SystemError) in try FileSystem.removeTree(scratch) } }
        try system { () throws(SystemError) in try FileSystem.makeDirectory(scratch) }
        return scratch
    }

    /// Removes old stores and temporary directories; only the process that has opened the current store may call this.
    func removeOthers(than name: String) {
        try? FileSystem.remove(path + "/" + Self.nextPointer)
        ScratchDirectory.removeAbandoned(in: path)
        guard let names = try? FileSystem.names(in: path) else { return }
        for other in names where other != name {
            guard other.hasPrefix(Self.storePrefix) || other.hasPrefix(Self.scratchPrefix) else { continue }
            // If a directory cannot be removed, the next call tries again.
            try? FileSystem.removeTree(path + "/" + other)
        }
    }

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
