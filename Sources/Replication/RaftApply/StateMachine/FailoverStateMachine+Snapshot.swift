private import Bytes
private import Glibc
internal import Platform
public import ReplayStore
internal import StoreTools

extension FailoverStateMachine {
    /// Writes a consistent snapshot; see ``OnDiskStateMachine/writeSnapshot(to:)``.
    ///
    /// The snapshot has every table of the store, including the dictionaries of the compressed blocks. The store's file
    /// can grow while the snapshot is written.
    public func writeSnapshot(to path: String) async throws(HoldfastError) -> SnapshotManifest {
        if let failure { throw failure }
        guard !FileSystem.exists(path) else {
            throw HoldfastError(
                code: .alreadyExists,
                message: "'\(path)' is there already. Nothing was written to it; choose a new name."
            )
        }
        // In the same directory, because a rename works only within one file system.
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

    /// Replaces the state with a snapshot, whose file `fetch` writes to the given path.
    ///
    /// `overNewer`: Whether it also replaces a state that is as new as the snapshot, or newer.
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
