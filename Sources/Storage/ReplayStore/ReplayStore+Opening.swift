private import Glibc
internal import HoldfastLMDB
internal import HoldfastPlatform
private import Logging
internal import RegionFailover
internal import ReplayFormat

extension ReplayStore {
    /// Opens LMDB's environment for the writer, after every check that does not need LMDB.
    ///
    /// `lockedDirectory`: Receives the locked directory, so that the caller keeps the lock even if this function throws
    /// afterwards.
    static func openCore(
        at path: String,
        opening: Opening,
        replicaOf cluster: [UInt8]?,
        options: StoreOptions,
        lockedDirectory: inout StoreDirectory?
    ) throws(HoldfastError) -> (StoreCore, StoreDirectory) {
        try DataFile.checkLibrary()
        let data = path + "/" + DataFile.name
        switch opening {
        case .existing: try DataFile.inspect(data)
        case .new:
            if !FileSystem.exists(path) { try makeDirectory(path) }
            FaultPoint.reach(.directoryMake)
        }
        let directory = try StoreDirectory.lock(path) { options.logger.notice("\($0)") }
        lockedDirectory = directory
        if case .new = opening {
            guard !directory.hadStore || FileSystem.exists(data) else {
                throw HoldfastError(
                    code: .damaged,
                    message:
                        "The directory '\(path)' had a store, but its data.mdb is missing. Look for the file, or for a "
                        + "missing mount. To start with an empty store, choose another directory."
                )
            }
            try checkVacant(path)
            FileSystem.disableCopyOnWrite(in: path)
            try truncateIfUninitialised(data)
        }
        SpaceAllocator.unshareFiles(in: path)
        let environment = try directory.openEnvironment(mapSizeBytes: options.mapSizeBytes)
        let file = try system { () throws(SystemError) in try File(data, O_RDWR) }
        // LMDB has written two empty meta pages. Sync them before anything else is written, so that an interrupted
        // creation can be distinguished from a damaged store; see ``DataFile/isUninitialised(_:)``.
        if case .new = opening { try system { () throws(SystemError) in try file.sync() } }
        var superblock = Superblock(store: StoreID(high: 0, low: 0), created: Timestamp(milliseconds: 0))
        if case .new(let identity, let created) = opening {
            superblock = Superblock(store: identity, created: created)
            if let cluster { superblock.mode = .replicated(cluster: cluster) }
        }
        let core = try StoreCore(
            environment: environment,
            dataFile: file,
            options: options,
            superblock: superblock,
            isReplica: cluster != nil
        )
        if case .existing = opening {
            try core.recover(from: path)
            FaultPoint.reach(.storeLoad)
            guard core.superblock.readCompatibleFeatures & ~Superblock.knownReadCompatibleFeatures == 0 else {
                throw HoldfastError(
                    code: .formatTooNew,
                    message:
                        "A newer version wrote the store (features \(core.superblock.readCompatibleFeatures)): this "
                        + "one can read it, but not write to it. Use a newer holdfast."
                )
            }
            guard core.superblock.backedUp == nil else { throw try StoreView.open(core.rows).backupRefusal() }
            try checkMode(core.superblock.mode, replicaOf: cluster)
        }
        core.copyWatch.startWatching()
        return (core, directory)
    }

    /// Checks that the store's mode matches how it is being opened.
    ///
    /// A replica's store cannot be opened as a standalone store, and a replica can only open a store that belongs to
    /// the log `cluster`.
    private static func checkMode(_ mode: Superblock.Mode, replicaOf cluster: [UInt8]?) throws(HoldfastError) {
        switch (mode, cluster) {
        case (.local, nil): break
        case (.replicated, nil):
            throw HoldfastError(
                code: .replicatedStore,
                message: "The store belongs to a replica, so only the replicated log may change it. Send the change "
                    + "through the log."
            )
        case (.local, .some):
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "This is a standalone store, made without a replicated log. Give the replica a directory of its "
                    + "own."
            )
        case (.replicated(let own), .some(let cluster)):
            guard own != cluster else { break }
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "The store belongs to a replica of the log \(own.hex), but this is the log \(cluster.hex). The log "
                    + "was recreated, or the replica was given another log: check etcd's endpoints and prefix, or "
                    + "the 'cluster' of a RaftPlug. The store was not changed."
            )
        }
    }

    /// Empties a data file whose creation was interrupted.
    ///
    /// LMDB accepts an empty file, but not one with half of its meta pages.
    private static func truncateIfUninitialised(_ data: String) throws(HoldfastError) {
        guard FileSystem.exists(data) else { return }
        let file = try system { () throws(SystemError) in try File(regular: data, O_RDWR) }
        guard try DataFile.isUninitialised(file) else { return }
        try system { () throws(SystemError) in try file.truncate(to: 0) }
    }

    private static func makeDirectory(_ path: String) throws(HoldfastError) {
        do throws(SystemError) {
            try FileSystem.makeDirectory(path)
        } catch {
            var failure = HoldfastError(error)
            if error.number == ENOENT {
                failure.message =
                    "The store's parent directory '\(FileSystem.parent(of: path))' does not exist, so no store was "
                    + "created. Create that directory, or mount its disk."
            }
            throw failure
        }
    }

    /// Refuses a directory that has files, unless they are those of a store whose creation was interrupted.
    private static func checkVacant(_ path: String) throws(HoldfastError) {
        let own: Set<String> = ["LOCK", DataFile.name, "lock.mdb", DataFile.reserveName, DataFile.socketName]
        let names = try system { () throws(SystemError) in try FileSystem.occupants(of: path) }
        let isForeign = names.contains { !own.contains($0) }
        var isInterrupted = true
        if FileSystem.exists(path + "/" + DataFile.name) {
            do throws(HoldfastError) {
                _ = try StoreReader.open(path)
                isInterrupted = false
            } catch {
                // `notFound` means that the file has no commit or no superblock.
                isInterrupted = error.code == .notFound
            }
        }
        guard !isForeign, isInterrupted else {
            throw HoldfastError(
                code: .alreadyExists,
                message: isInterrupted
                    ? "The directory '\(path)' is not empty. Choose a new one."
                    : "There is a store at '\(path)' already. Open it, or show it with 'holdfast info \(path)'."
            )
        }
    }
}
