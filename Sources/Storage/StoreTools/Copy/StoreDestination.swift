private import Glibc
internal import HoldfastPlatform
internal import ReplayStore

/// Holds the lock on the directory of a store under construction, so that no other process can create or open a store
/// there.
///
/// If this object is released before the store is complete, it removes the data file, the LOCK file and the directory,
/// but only those that it created itself.
final class StoreDestination {
    private let path: String
    private let isNew: Bool
    private var held: StoreDirectory?
    private var hasData = false

    /// Creates the directory if necessary, and locks it.
    ///
    /// An existing directory may contain only a LOCK file, which an earlier failed attempt can leave behind.
    ///
    /// - Throws: `alreadyExists` if the directory contains other files, and `inUse` if another process is creating a
    ///   store there or has one open.
    init(_ path: String) throws(HoldfastError) {
        self.path = path
        do throws(HoldfastError) {
            try Self.checkNotInsideStore(path)
            let isThere = FileSystem.exists(path)
            // Check before locking, so that no LOCK file is created in a directory that is used for something else.
            if isThere { try Self.checkVacant(path) }
            isNew = isThere ? false : try Self.makeDirectory(path)
        } catch {
            throw error.at(path)
        }
        do throws(HoldfastError) {
            let held = try StoreDirectory.lock(path, allowsNetwork: true) { _ in }
            // Check again under the lock, because another process may have created files since the first check.
            try Self.checkVacant(path)
            guard !held.hadStore else {
                throw .alreadyExists(
                    "'\(path)' had a store, according to its LOCK file, but its data.mdb is missing. Search for that "
                        + "file, or choose a new directory."
                )
            }
            self.held = held
            FaultPoint.reach(.copyLock)
        } catch {
            // Remove the directory if it was created above; the call fails if another process has put files into it.
            if isNew { try? FileSystem.removeDirectory(path) }
            guard error.code == .inUse else { throw error.at(path) }
            throw HoldfastError(
                code: .inUse,
                message:
                    "Another process is creating a store in '\(path)', or has one open there. That store was not "
                    + "changed. Choose another directory."
            ).at(path)
        }
    }

    deinit {
        guard let held else { return }
        if hasData { try? FileSystem.remove(path + "/" + DataFile.name) }
        if held.isLockNew { try? FileSystem.remove(path + "/LOCK") }
        if isNew { try? FileSystem.removeDirectory(path) }
    }

    /// Creates the data file, which must not exist yet.
    func createDataFile() throws(HoldfastError) {
        FileSystem.disableCopyOnWrite(in: path)
        try Self.makeFile(path + "/" + DataFile.name)
        hasData = true
    }

    /// Creates an empty data file with the owner of the existing one in the directory.
    static func makeFile(_ file: String) throws(HoldfastError) {
        let data = FileSystem.parent(of: file) + "/" + DataFile.name
        do throws(SystemError) {
            _ = try File.make(file, O_RDWR, beside: data)
        } catch {
            guard error.number == EEXIST else { throw HoldfastError(error) }
            throw .alreadyExists("'\(file)' already exists. It was not changed.")
        }
    }

    /// Releases the directory, after which any process can open the store.
    func release() throws(HoldfastError) {
        guard let held else { return }
        try held.recordStoreExists()
        held.recordCleanShutdown()
        self.held = nil
    }

    /// Removes the data file that a killed process has left incomplete at `path`, if there is one.
    ///
    /// The file must be empty or marked as incomplete, and LOCK must confirm that the directory never had a store, so
    /// that a damaged store is not mistaken for such a file.
    static func removeUnfinished(_ path: String) throws(HoldfastError) {
        let data = path + "/" + DataFile.name
        guard FileSystem.exists(data), FileSystem.exists(path + "/LOCK"), !DirectoryLock.hadStore(in: path) else {
            return
        }
        do throws(HoldfastError) {
            _ = try StoreReader.open(path)
            return
        } catch {
            let isEmpty = error.code == .notFound && (try? File(regular: data, O_RDONLY).size()) ?? .max <= emptyBytes
            guard error.code == .incomplete || isEmpty else { return }
        }
        try system { () throws(SystemError) in
            guard try FileSystem.occupants(of: path).allSatisfy(["LOCK", DataFile.name, "lock.mdb"].contains),
                case .held(let lock) = try DirectoryLock.attempt(path, beside: data), !lock.hadStore
            else { return }
            defer { withExtendedLifetime(lock) {} }
            for file in [path + "/lock.mdb", data] where FileSystem.exists(file) { try FileSystem.remove(file) }
        }
    }

    /// The size of a data file that has only LMDB's two meta pages.
    private static let emptyBytes: Int64 = 8192

    /// Throws if the directory has files other than LOCK.
    private static func checkVacant(_ path: String) throws(HoldfastError) {
        let names = try system { () throws(SystemError) in try FileSystem.occupants(of: path) }
        guard names.allSatisfy({ $0 == "LOCK" }) else {
            guard isUnfinished(path, names) else {
                throw .alreadyExists("'\(path)' already exists, and is not empty. Choose a new directory.")
            }
            throw HoldfastError.alreadyExists(
                "'\(path)' has an incomplete store, because its creation was interrupted. Remove the directory and run "
                    + "this again, or choose a new directory."
            ).because(.unfinishedStore)
        }
    }

    /// Whether the directory has only an incomplete store, which no process is creating at the moment.
    private static func isUnfinished(_ path: String, _ names: [String]) -> Bool {
        let own: Set<String> = ["LOCK", DataFile.name, "lock.mdb", DataFile.reserveName]
        guard names.contains(DataFile.name), names.allSatisfy(own.contains),
            (try? DirectoryLock.exclusiveHolder(of: path)) == .some(nil)
        else { return false }
        do throws(HoldfastError) {
            _ = try StoreReader.open(path)
            return false
        } catch {
            return error.code == .notFound || error.code == .incomplete
        }
    }

    /// Throws if `path` is inside a store's directory, which must contain only that store's own files.
    private static func checkNotInsideStore(_ path: String) throws(HoldfastError) {
        var place = FileSystem.realPath(FileSystem.parent(of: path))
        while true {
            if FileSystem.exists(place + "/" + DataFile.name), FileSystem.exists(place + "/LOCK") {
                throw .alreadyExists(
                    "'\(path)' is inside '\(place)', the directory of a store, which must not have other files. Choose "
                        + "a directory outside it."
                )
            }
            let next = FileSystem.parent(of: place)
            guard next != place, next != "." else { return }
            place = next
        }
    }

    /// Creates the directory; returns false if another process has created it first.
    private static func makeDirectory(_ path: String) throws(HoldfastError) -> Bool {
        do throws(SystemError) {
            try FileSystem.makeDirectory(path)
            return true
        } catch {
            if error.number == EEXIST { return false }
            guard error.number == ENOENT, FileSystem.isDirectory(FileSystem.parent(of: path)) else {
                throw HoldfastError(error)
            }
            var refused = HoldfastError(
                code: .notPermitted,
                message:
                    "The directory '\(path)' cannot be created: its file system does not allow new directories. Choose "
                    + "another path."
            )
            refused.systemCall = error.description
            throw refused
        }
    }
}

extension HoldfastError {
    static func damaged(_ message: String) -> Self { Self(code: .damaged, message: message) }
    static func alreadyExists(_ message: String) -> Self { Self(code: .alreadyExists, message: message) }
}
