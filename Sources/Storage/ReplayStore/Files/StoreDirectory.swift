private import Glibc
private import HoldfastJournal
package import HoldfastLMDB
internal import HoldfastPages
package import HoldfastPlatform

/// A locked store directory: until this object is released, nothing else in this or another process can open the store.
package final class StoreDirectory: Sendable {
    package let path: String
    private let identity: FileIdentity
    /// A descriptor for the directory, which keeps its inode number from being reused.
    private let directory: File
    // `deinit` closes the LMDB environment before it releases the file locks, because the locks must outlive every
    // write.
    private let held: Lock<Held>

    private struct Held: Sendable {
        var environment: Environment?
        var data: FileLock?
        var lock: DirectoryLock?
    }

    /// Directories and data files that this process has open, by identity, since one file can have several paths.
    private static let openIdentities = Lock<Set<FileIdentity>>([])

    private init(path: String, _ directory: File, _ identity: FileIdentity, _ locks: StoreReservation.Locks) {
        self.path = path
        self.directory = directory
        self.identity = identity
        if let data = locks.data?.identity { _ = Self.openIdentities.withLock { $0.insert(data) } }
        held = Lock(Held(environment: nil, data: locks.data, lock: locks.directory))
    }

    deinit {
        held.withLock { held in
            held.environment = nil
            // Unregister the data file before closing it, because the system can reuse the inode number of a deleted
            // file at once.
            if let data = held.data?.identity { _ = Self.openIdentities.withLock { $0.remove(data) } }
            held.data = nil
            held.lock = nil
        }
        _ = Self.openIdentities.withLock { $0.remove(identity) }
    }

    /// Locks the directory, and refuses file systems where locks or mapped memory are not reliable.
    ///
    /// `data`: The name of the data file; a new LOCK file gets the same owner.
    /// `allowsNetwork`: Whether to accept a network file system, as for a copy that will not be modified.
    /// `warn`: Called with a message about a file system that is accepted but may cause problems.
    package static func lock(
        _ path: String,
        data: String = DataFile.name,
        allowsNetwork: Bool = false,
        warn: (String) -> Void
    ) throws(HoldfastError) -> StoreDirectory {
        try DataFile.checkLibrary()
        let kind = try system { () throws(SystemError) in try FileSystem.kind(at: path) }
        switch kind {
        case .local: break
        case .program(let name):
            warn(
                "'\(path)' is on a FUSE file system (\(name)). Keep a store there only if its disk belongs to "
                    + "this machine alone: two machines would overwrite each other's changes."
            )
        case .overlay(let name):
            warn("'\(path)' is on \(name). Move it to a separate volume, so that it survives the container.")
        case .network where allowsNetwork: break
        case .network(let name):
            throw HoldfastError(
                code: .networkFileSystem,
                message: "The directory is on a network file system (\(name)), where locks and mapped memory are not "
                    + "reliable. Put the store on a local disk." + kind.trustAdvice
            ).at(path)
        }
        let (directory, identity) = try system { () throws(SystemError) in
            let directory = try File(path, O_RDONLY | O_DIRECTORY)
            return (directory, try directory.identity())
        }
        guard openIdentities.withLock({ $0.insert(identity).inserted }) else { throw alreadyOpen.at(path) }
        do throws(HoldfastError) {
            if let locks = StoreReservation.takeLocks(for: identity) {
                return StoreDirectory(path: path, directory, identity, locks)
            }
            let attempt = try system { () throws(SystemError) in
                try DirectoryLock.attempt(path, beside: path + "/" + data)
            }
            switch attempt {
            case .held(let lock):
                FaultPoint.reach(.lockTake)
                return StoreDirectory(path: path, directory, identity, StoreReservation.Locks(directory: lock))
            case .busy(let lastWriter):
                throw HoldfastError(
                    code: .inUse,
                    text: "Another process has the store open: its LOCK was last written by \(lastWriter, as: .owner). "
                        + "Stop that process first. The subcommands info, queues, records and dump also work while it "
                        + "runs."
                )
            }
        } catch {
            _ = openIdentities.withLock { $0.remove(identity) }
            throw error.at(path)
        }
    }

    /// Refuses a directory that this process has open: LMDB loses its own lock when one process opens a file twice.
    static func checkNotOpenHere(_ path: String) throws(HoldfastError) {
        let identity = try system { () throws(SystemError) in try FileSystem.identity(of: path) }
        guard !openIdentities.withLock({ $0.contains(identity) }) else { throw alreadyOpen }
    }

    private static let alreadyOpen = HoldfastError(
        code: .alreadyOpen,
        message: "This process already has the store open. Use that controller, or close it first."
    )

    /// Whether the directory ever had a complete store.
    package var hadStore: Bool { held.withLock { $0.lock?.hadStore ?? false } }
    /// Whether the last process that wrote to the store closed it cleanly; also true if the LOCK file does not say.
    package var wasClosed: Bool { held.withLock { $0.lock?.wasClosed ?? false } }
    /// Whether the LOCK file explicitly records that the last process closed the store cleanly.
    var recordsCleanShutdown: Bool { held.withLock { $0.lock?.wasClosedCleanly ?? false } }

    /// Whether this process created the directory's LOCK file.
    package var isLockNew: Bool { held.withLock { $0.lock?.isNew ?? false } }

    /// Locks the data file itself, because the directory's lock does not exclude a writer that reaches the file through
    /// a link in another directory.
    ///
    /// The lock is released with this object. A missing data file is created.
    ///
    /// - Throws: `inUse` if another process has the file open, `alreadyOpen` if this process has it open, and
    ///   `invalidConfiguration` for a symbolic link.
    package func lockDataFile(_ data: String) throws(HoldfastError) {
        // If this process waited for the store through `StoreReservation`, it already holds the data file's lock.
        if let own = held.withLock({ $0.data?.identity }), !FileSystem.isRemovedOrReplaced(data, own) { return }
        let attempt: FileLock.Attempt
        do throws(SystemError) {
            attempt = try FileLock.attempt(data, beside: data)
        } catch {
            guard error.number == ELOOP else { throw HoldfastError(error).at(path) }
            throw HoldfastError.symbolicLink(data).at(path)
        }
        switch attempt {
        case .held(let lock):
            _ = Self.openIdentities.withLock { $0.insert(lock.identity) }
            held.withLock { $0.data = lock }
        case .busy(let file):
            let identity = try system { () throws(SystemError) in try file.identity() }
            let isHere = Self.openIdentities.withLock { $0.contains(identity) }
            throw HoldfastError(
                code: isHere ? .alreadyOpen : .inUse,
                message:
                    "\(isHere ? "This process" : "Another process") has the data file '\(data)' open through a path in "
                    + "another directory. Two writers would overwrite each other's changes. Stop the other writer, and "
                    + "keep the file in one directory only."
            ).at(path)
        }
    }

    /// Locks `copy` and renames it over the data file, so that the file of that name is locked at every moment.
    func replaceDataFile(of files: OpenFiles, with copy: File) throws(SystemError) {
        guard case .held(let lock) = try FileLock.attempt(copy.path, beside: files.path) else {
            throw SystemError(call: "fcntl(F_OFD_SETLK)", number: EAGAIN, path: copy.path)
        }
        try files.replaceDataFile(with: copy)
        let old = held.withLock { exchange(&$0.data, with: lock) }
        Self.openIdentities.withLock { open in
            if let old { open.remove(old.identity) }
            open.insert(lock.identity)
        }
    }

    /// Notes in the LOCK file that the directory has a complete store.
    package func recordStoreExists() throws(HoldfastError) {
        guard let lock = held.withLock({ $0.lock }) else { return }
        try system { () throws(SystemError) in try lock.recordStoreExists() }
        FaultPoint.reach(.storeNote)
    }

    /// Records a clean shutdown in the LOCK file, so that the next open does not have to verify every leaf.
    package func recordCleanShutdown() { held.withLock { try? $0.lock?.recordCleanClose() } }

    /// Restores the LOCK file's record of a clean shutdown, which locking has erased, if the store was not changed.
    package func restoreShutdownRecord() { if recordsCleanShutdown { recordCleanShutdown() } }

    /// Rejects a data file with damage that could crash the process inside LMDB.
    ///
    /// It reads every branch page. After an unclean shutdown it also reads every leaf, because a damaged leaf may have
    /// caused the crash.
    ///
    /// - Throws: `damaged`.
    package func verify(_ data: String) throws(HoldfastError) {
        try DataFile.verify(data, wasClosed ? .branches : .trees)
    }

    /// Verifies the data file, and opens LMDB's environment in the directory.
    package func openEnvironment(
        _ access: Environment.Access = .readWrite,
        mapSizeBytes: Int
    ) throws(HoldfastError) -> Environment {
        let data = path + "/" + DataFile.name
        if FileSystem.exists(data) {
            let size = try system { () throws(SystemError) in try File(regular: data, O_RDONLY).size() }
            if size > 0 { try verify(data) }
        }
        try lockDataFile(data)
        try removeLeftovers()
        let reserve = path + "/" + DataFile.reserveName
        guard !FileSystem.isLink(reserve) else { throw HoldfastError.symbolicLink(beside: reserve).at(path) }
        do throws(SystemError) {
            try Self.makeLockFile(path + "/lock.mdb", beside: data)
        } catch {
            guard error.number == ELOOP else { throw HoldfastError(error).at(path) }
            throw HoldfastError.symbolicLink(beside: path + "/lock.mdb").at(path)
        }
        FaultPoint.reach(.lockFileMake)
        let environment = try engine { () throws(LMDBError) in
            try Environment(
                path: path,
                access: access,
                mapSizeBytes: mapSizeBytes,
                databasesMax: StoreLimits.databasesMax,
                readersMax: StoreLimits.readerPlaces
            )
        }
        FaultPoint.reach(.environmentOpen)
        _ = try engine { () throws(LMDBError) in try environment.clearStaleReaders() }
        held.withLock { $0.environment = environment }
        return environment
    }

    /// Creates LMDB's lock file at `path`, and reserves its disk space.
    ///
    /// LMDB maps this file into memory. On a full disk, the first access to a page without disk space would crash the
    /// process.
    ///
    /// - Throws: `ELOOP` for a symbolic link.
    package static func makeLockFile(_ path: String, beside data: String) throws(SystemError) {
        let lock = try File.open(path, O_RDWR, beside: data)
        do throws(SystemError) {
            try lock.allocate(from: 0, to: lockFileBytes)
        } catch {
            // Tolerate a failed allocation if the file system has no fallocate, or if the file, such as one that was
            // copied here, already has disk space for the whole reader table.
            let hasTable = try lock.allocatedBytes() >= readerTableBytes
            guard error.number == EOPNOTSUPP || hasTable else { throw error }
        }
    }

    /// The size of LMDB's reader table: 128 bytes for its header, and 64 for each slot.
    private static let readerTableBytes = Int64(128 + 64 * StoreLimits.readerPlaces)

    /// Sets the transaction number in LMDB's reader table to that of the current data file.
    ///
    /// This is needed after the data file was replaced. While a process still has the old file open, LMDB keeps using
    /// the table, and the next commit would take its number from there. Holdfast corrects the number when it opens a
    /// store for writing; other programs do not.
    package func resetReaderTableTransaction() {
        guard FileSystem.exists(path + "/lock.mdb") else { return }
        _ = try? Environment(
            path: path,
            access: .readWrite,
            mapSizeBytes: nil,
            databasesMax: StoreLimits.databasesMax,
            readersMax: StoreLimits.readerPlaces
        )
    }

    /// The size of LMDB's lock file in bytes, which is more than its reader table needs.
    private static let lockFileBytes: Int64 = 64 << 10

    /// Drops this object's reference to the LMDB environment, which closes once no running read uses it.
    func closeEnvironment() { held.withLock { $0.environment = nil } }

    /// Deletes the journal files in the directory; call it only if the data file does not depend on them.
    package func removeJournal() throws(HoldfastError) {
        do throws(JournalError) {
            try Journal.removeFiles(in: path)
        } catch {
            guard case .system(let error) = error else { preconditionFailure("removing a journal threw \(error)") }
            throw HoldfastError(error)
        }
    }

    /// Removes the temporary files of a compaction that was killed before it replaced the data file.
    package func removeLeftovers() throws(HoldfastError) {
        for name in [DataFile.compactName, DataFile.compactName + "-lock"] where FileSystem.exists(path + "/" + name) {
            try system { () throws(SystemError) in try FileSystem.remove(path + "/" + name) }
            FaultPoint.reach(.leftoverRemove)
        }
    }
}

extension HoldfastError {
    /// The error for a data file that is a symbolic link.
    ///
    /// Such a file is refused for writing, and for reads that need an entry in LMDB's reader table.
    package static func symbolicLink(_ data: String) -> Self {
        var error = Self(
            code: .invalidConfiguration,
            message:
                "'\(data)' is a symbolic link. Two processes could write to its target at once, each through another "
                + "directory. Nothing was changed. Use the directory that has the file itself, or move the file here."
        )
        error.field = "data.mdb"
        return error
    }

    /// The error for a symbolic link in place of `reserve` or LMDB's lock file, since its target would be overwritten.
    package static func symbolicLink(beside file: String) -> Self {
        let name = file.split(separator: "/").last.map(String.init) ?? file
        var error = Self(
            code: .invalidConfiguration,
            message:
                "'\(file)' is a symbolic link, and its target would be overwritten. Nothing was changed. Remove the "
                + "link: opening the store creates the file again."
        )
        error.field = name
        return error
    }
}
