private import Bytes
private import Glibc
internal import Platform
public import ReplayStore
internal import StoreTools

extension FailoverStateMachine {
    /// Writes a consistent snapshot; see ``OnDiskStateMachine/writeSnapshot(to:)``.
    ///
    /// The snapshot contains every table of the store, including the compression dictionaries. The store's data file
    /// can grow while the snapshot is being written.
    public func writeSnapshot(to path: String) async throws(HoldfastError) -> SnapshotManifest {
        if let failure { throw failure }
        guard !FileSystem.exists(path) else {
            throw HoldfastError(
                code: .alreadyExists,
                message: "'\(path)' is there already. Nothing was written to it; choose a new name."
            )
        }
        // The scratch directory is next to the destination, because a rename works only within one file system.
        let scratch = path + ".scratch-\(UInt64.random(in: 0...(.max)))"
        defer { try? FileSystem.removeTree(scratch) }
        try await store.writeSnapshot(to: scratch)
        let reader = try StoreReader.open(scratch)
        let digest = try reader.withSnapshot { (view) throws(HoldfastError) in try ReplicaDigest(view) }
        let file = scratch + "/data.mdb"
        let written = try StoreSnapshot.checksum(file)
        try system { () throws(SystemError) in
            try FileSystem.rename(file, to: path)
            try FileSystem.syncDirectory(FileSystem.parent(of: path))
        }
        return SnapshotManifest(
            cluster: cluster.hex,
            index: digest.position.index,
            term: digest.position.term,
            digest: digest.text,
            bytes: written.bytes,
            checksum: written.checksum.bytes.hex
        )
    }

    /// Replaces the state with a snapshot; see ``OnDiskStateMachine/installSnapshot(from:_:)``.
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
    /// overwritten. The snapshot becomes a new store in the replica's directory, where it is synced and verified: its
    /// size and checksum, a full consistency check, and its digest and index against the manifest. Only then is the
    /// file `CURRENT` replaced to name the new store. That rename is the commit point, and the old store is deleted
    /// after it. The invariant is that `CURRENT` always names a complete store whose data, sessions and applied index
    /// belong to the same log entry. After a crash, the replica therefore opens either the old state or the new one,
    /// deletes the other, and resumes the log from the applied index that it finds.
    ///
    /// The caller must not apply entries during the call. A snapshot at or below the applied index is ignored, and the
    /// call returns false, unless `overNewer` is set for a deliberate rollback.
    func install(
        _ manifest: SnapshotManifest,
        overNewer: Bool = false,
        _ fetch: (_ path: String) throws(HoldfastError) -> Void
    ) async throws(HoldfastError) -> Bool {
        if let failure { throw failure }
        guard manifest.version <= SnapshotManifest.currentVersion else {
            throw HoldfastError(
                code: .formatTooNew,
                message:
                    "The snapshot is of version \(manifest.version), and this program knows version "
                    + "\(SnapshotManifest.currentVersion). Nothing was changed. Use a newer version of Holdfast."
            )
        }
        guard manifest.cluster == cluster.hex else {
            throw HoldfastError(
                code: .logWentBack,
                message: "The snapshot belongs to log \(manifest.cluster), and this replica to log \(cluster.hex)."
            )
        }
        guard overNewer || manifest.index > applied.index else { return false }
        let name = try directory.nextName()
        let place = directory.store(name)
        do throws(HoldfastError) {
            try system { () throws(SystemError) in try FileSystem.makeDirectory(place) }
            let file = place + "/data.mdb"
            try fetch(file)
            let written = try StoreSnapshot.checksum(file)
            guard written.bytes == manifest.bytes, written.checksum.bytes.hex == manifest.checksum else {
                throw Self.wrong("it has \(written.bytes) bytes, and its size or checksum is wrong")
            }
            try system { () throws(SystemError) in
                try FileSystem.syncDirectory(place)
                try FileSystem.syncDirectory(directory.path)
            }
            try Self.verify(place, manifest)
            try await replace(with: name)
        } catch {
            // If the new store cannot be removed, the next snapshot or start removes it.
            if isStoreCurrent { try? FileSystem.removeTree(place) }
            throw error
        }
        return true
    }

    /// Verifies a new store against its manifest, before the replica uses it.
    private static func verify(_ path: String, _ manifest: SnapshotManifest) throws(HoldfastError) {
        let reader = try StoreReader.open(path)
        let check = try StoreCheck.run(reader, .full)
        if let finding = check.findings.first(where: { $0.severity == .error }) { throw wrong(finding.message) }
        let digest = try reader.withSnapshot { (view) throws(HoldfastError) in
            try ReplicaDigest.checkSum(view)
            return try ReplicaDigest(view)
        }
        guard digest.text == manifest.digest, digest.position.index == manifest.index else {
            throw wrong(
                "its state is \(digest.text) at index \(digest.position.index), and should be \(manifest.digest) at "
                    + "index \(manifest.index)"
            )
        }
    }

    private static func wrong(_ what: String) -> HoldfastError {
        HoldfastError(
            code: .damaged,
            message: "The snapshot does not match its manifest: \(what). It was not installed. Fetch it again."
        )
    }
}
