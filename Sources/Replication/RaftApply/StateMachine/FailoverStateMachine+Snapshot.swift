private import Glibc
internal import HoldfastPlatform
internal import HoldfastStoreTools
private import ReplayFormat
public import ReplayStore

extension FailoverStateMachine {
    /// Writes a consistent snapshot into a file, while entries can still be applied.
    ///
    /// The snapshot contains every table of the store, including the compression dictionaries. The store's data file
    /// can grow while the snapshot is being written.
    ///
    /// On return, the file is complete, verified and synced. If the process is killed earlier, no partial file is left
    /// at `path`, but a scratch directory may remain next to it. Its name is the file's name followed by `.scratch-`
    /// and a number.
    ///
    /// - Parameter path: The file to write, on any disk; it must not exist.
    /// - Returns: The manifest of the snapshot, without a location.
    /// - Throws: `HoldfastError`, with `damaged`, `full`, `alreadyExists` or `ioFailed`; then ignore what is at
    ///   `path`.
    public func writeSnapshot(to path: String) async throws(HoldfastError) -> SnapshotManifest {
        if let failure { throw failure }
        guard !FileSystem.exists(path) else {
            throw HoldfastError(
                code: .alreadyExists,
                message: "'\(path)' is there already. Nothing was written to it; choose a new name."
            )
        }
        // The scratch directory is next to the destination, because a rename works only within one file system.
        let scratch = try system { () throws(SystemError) in try ScratchDirectory(in: FileSystem.parent(of: path)) }
        defer { scratch.remove() }
        let copy = scratch.path + "/store"
        try await store.writeSnapshot(to: copy)
        let manifest = try SnapshotManifest(ofStoreAt: copy, cluster: cluster.hex)
        try system { () throws(SystemError) in
            try FileSystem.rename(copy + "/data.mdb", to: path)
            try FileSystem.syncDirectory(FileSystem.parent(of: path))
        }
        return manifest
    }

    /// Replaces the state with a snapshot.
    ///
    /// Installation is atomic. The snapshot is verified against its manifest before it replaces anything, and if the
    /// process is killed at any moment, either the complete old state or the complete new state remains. The client
    /// sessions and the applied index are replaced together with the data, so commands that the snapshot includes are
    /// still deduplicated. A snapshot at or below ``applied`` changes nothing. A replica whose state is marked as wrong
    /// starts empty when it is next opened, and can then install such a snapshot.
    ///
    /// - Parameters:
    ///   - path: The snapshot's file; the caller deletes it afterwards.
    ///   - manifest: The snapshot's manifest.
    /// - Returns: Whether the snapshot was installed.
    /// - Throws: `HoldfastError`, with `damaged` if the file does not match the manifest, `formatTooNew`,
    ///   `logWentBack` if it belongs to another log, `full` or `ioFailed`.
    @discardableResult
    public func installSnapshot(
        from path: String,
        _ manifest: SnapshotManifest
    ) async throws(HoldfastError) -> Bool {
        try await install(manifest) { (copy) throws(HoldfastError) in try StoreSnapshot.copy(path, to: copy) }
    }

    /// Installs a snapshot, whose file `fetch` writes to the path that it is given.
    ///
    /// Installation builds a shadow copy and then switches to it with an atomic rename; the live store is never
    /// overwritten. The snapshot becomes a new store in a temporary directory, where it is synced and verified: its
    /// size and checksum, a full consistency check, and its digest and index against the manifest. Only then is it
    /// moved beside the old store, and the file `CURRENT` replaced to name it. That rename is the commit point, and the
    /// old store is deleted after it. The invariant is that `CURRENT` always names a complete store whose data,
    /// sessions and applied index belong to the same log entry. After a crash, the replica therefore opens either the
    /// old state or the new one, deletes the other, and resumes the log from the applied index that it finds.
    ///
    /// The caller must not apply entries during the call. A snapshot at or below the applied index is ignored, and the
    /// call returns false, unless `overNewer` is set for a deliberate rollback.
    func install(
        _ manifest: SnapshotManifest,
        overNewer: Bool = false,
        _ fetch: (_ path: String) throws(HoldfastError) -> Void
    ) async throws(HoldfastError) -> Bool {
        if let failure { throw failure }
        try manifest.checkVersion()
        guard manifest.cluster == cluster.hex else {
            throw HoldfastError(
                code: .logWentBack,
                message: "The snapshot belongs to log \(manifest.cluster), and this replica to log \(cluster.hex)."
            )
        }
        guard overNewer || manifest.index > applied.index else { return false }
        let scratch = try makeScratchDirectory()
        defer { scratch.remove() }
        let copy = scratch.path + "/store"
        try system { () throws(SystemError) in try FileSystem.makeDirectory(copy) }
        try fetch(copy + "/" + DataFile.name)
        try manifest.verify(file: copy + "/" + DataFile.name)
        try system { () throws(SystemError) in try FileSystem.syncDirectory(copy) }
        try manifest.verify(storeAt: copy)
        if !overNewer, machine != nil { try Self.checkHasDeployment(storeAt: copy, from: manifest.member) }

        let name = try directory.nextName()
        try system { () throws(SystemError) in try FileSystem.rename(copy, to: directory.storePath(name)) }
        do throws(HoldfastError) {
            try system { () throws(SystemError) in try FileSystem.syncDirectory(directory.path) }
            try await switchStore(to: name)
        } catch {
            if isStoreCurrent { directory.removeStore(name) }
            throw error
        }
        return true
    }

    /// No command removes the deployment, so a later state without one has missed the beginning of the log.
    private static func checkHasDeployment(storeAt path: String, from member: String) throws(HoldfastError) {
        let reader = try StoreReader.open(path)
        guard try reader.withSnapshot({ (view) throws(HoldfastError) in try view.hasNoDeployment() }) else { return }
        throw HoldfastError(
            code: .damaged,
            message:
                "The snapshot has no regions, so its member '\(member)' has missed entries of the log. It was not "
                + "installed. Remove that member's state and its data in the engine, and start it again."
        )
    }
}
