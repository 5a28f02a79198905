internal import HoldfastBytes
private import HoldfastCore
private import HoldfastPlatform
private import HoldfastStoreTools
private import Logging
internal import RegionFailover
internal import ReplayFormat
public import ReplayStore

// Opens or creates a replica's store, and sets aside one that cannot be used.

extension FailoverStateMachine {
    /// Opens the replica in the directory at `path`, or creates an empty one there.
    ///
    /// If the replica is marked as needing a snapshot, or if its store is damaged, that store is set aside in the
    /// directory, and the replica starts empty. With a ``ReplicatedLog``, prefer
    /// ``open(at:cluster:log:replica:options:)``, which first checks that the state can be rebuilt. After no state had
    /// a majority, both throw `digestMismatch`.
    ///
    /// - Parameters:
    ///   - path: The replica's directory; its parent must exist.
    ///   - cluster: The log's identity, from ``ReplicatedLog/identity()``.
    ///   - options: The options of the store.
    /// - Returns: The open replica.
    /// - Throws: `HoldfastError`, with `logWentBack` if the replica belongs to another log, `inUse`, `alreadyOpen`,
    ///   `damaged`, `formatTooNew`, `notPermitted`, `full` or `ioFailed`.
    public static func open(
        at path: String,
        cluster: [UInt8],
        options: StoreOptions = .standard
    ) async throws(HoldfastError) -> FailoverStateMachine {
        try await open(in: ReplicaDirectory(path), cluster: cluster, options: options) {
            () async throws(HoldfastError) in true
        }
    }

    /// Opens a replica; `canRebuild` says whether an empty replica could get the state from elsewhere.
    static func open(
        in directory: ReplicaDirectory,
        cluster: [UInt8],
        options: StoreOptions,
        canRebuild: () async throws(HoldfastError) -> Bool
    ) async throws(HoldfastError) -> FailoverStateMachine {
        let path = directory.path
        try directory.checkNeedsNoOperator(cluster)
        // A snapshot is fetched into a subdirectory, and that file then becomes the data file of a store.
        FileSystem.disableCopyOnWrite(in: path)
        if let reason = try directory.reasonForSnapshot() {
            guard try await canRebuild() else { throw .lastCopy(in: path, reason) }
            options.logger.warning(
                "The replica starts empty, and needs a snapshot or the whole log",
                metadata: ["holdfast.path": "\(path)", "holdfast.error": "\(reason)"]
            )
            try directory.setAside()
        }
        let opened: Opened
        if let name = try directory.currentStoreName() {
            do throws(HoldfastError) {
                opened = try await Self.openStore(
                    in: directory,
                    named: name,
                    opening: .existing,
                    cluster: cluster,
                    options: options
                )
            } catch {
                guard error.code == .damaged else { throw error }
                try directory.markNeedsSnapshot("Its store is damaged: \(error)")
                return try await open(in: directory, cluster: cluster, options: options, canRebuild: canRebuild)
            }
        } else {
            let name = try directory.nextName()
            let id = Self.storeID(of: cluster)
            let created = Timestamp(milliseconds: System.wallMilliseconds)
            opened = try await Self.openStore(
                in: directory,
                named: name,
                opening: .new(id, created: created),
                cluster: cluster,
                options: options
            )
            try directory.setCurrentStore(name)
        }
        directory.removeOthers(than: opened.name, cluster: cluster)
        directory.clearStopped()
        return FailoverStateMachine(directory: directory, cluster: cluster, options: options, opened: opened)
    }

    /// Derives the store ID from the log's identity.
    ///
    /// All replicas of a log share the ID, so that blocks, batches and sync points from one are valid on the others.
    static func storeID(of cluster: [UInt8]) -> StoreID {
        let hash = XXH3.hash128((Array("holdfast replica ".utf8) + cluster).span)
        return StoreID(high: hash.high, low: hash.low)
    }

    static func openStore(
        in directory: ReplicaDirectory,
        named name: String,
        opening: ReplayStore.Opening,
        cluster: [UInt8],
        options: StoreOptions
    ) async throws(HoldfastError) -> Opened {
        let path = directory.storePath(name)
        // Compaction and backup preserve the store ID. A load, a restore or a recovery assigns a new one, because the
        // resulting state may no longer match the log.
        func foreignStore() throws(HoldfastError) -> HoldfastError {
            let error = HoldfastError(
                code: .needsSnapshot,
                message:
                    "The store in '\(path)' was made by a load, a restore or a recovery, so its state may differ from "
                    + "that of the log. Nothing was changed. Start the replica again: it sets this store aside, and "
                    + "fetches a snapshot from another member or reads the whole log."
            )
            try directory.markNeedsSnapshot("\(error)")
            return error
        }
        let (store, state): (ReplayStore, ReplicaHolder)
        do throws(HoldfastError) {
            (store, state) = try await ReplayStore.open(path, opening, replicaOf: cluster, options: options) {
                (transaction) throws(HoldfastError) in try ReplicaHolder(transaction)
            }
        } catch {
            let isLocal =
                error.code == .logWentBack
                && (try? StoreReader.open(path).withSnapshot { $0.superblock.mode }) == .local
            throw isLocal ? try foreignStore() : error
        }
        guard store.storeID == storeID(of: cluster) else {
            await store.close()
            throw try foreignStore()
        }
        return Opened(name: name, store: store, state: state)
    }
}
