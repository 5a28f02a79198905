private import HoldfastBytes
private import HoldfastStoreTools
private import ReplayFormat
internal import ReplayStore

// Describes a store as a snapshot, and verifies a received store against that description.

extension SnapshotManifest {
    /// Describes the closed store in the directory at `path`.
    init(ofStoreAt path: String, cluster: String) throws(HoldfastError) {
        let digest = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in try ReplicaDigest(view) }
        let written = try StoreSnapshot.checksum(path + "/" + DataFile.name)
        self.init(
            cluster: cluster,
            index: digest.position.index,
            term: digest.position.term,
            digest: digest.text,
            bytes: written.bytes,
            checksum: written.checksum.bytes.hex
        )
    }

    func checkVersion() throws(HoldfastError) {
        guard version > Self.currentVersion else { return }
        throw HoldfastError(
            code: .formatTooNew,
            message:
                "The snapshot is of version \(version), and this program knows version \(Self.currentVersion). "
                + "Nothing was changed. Use a newer version of Holdfast."
        )
    }

    /// Verifies the size and the checksum of a data file.
    func verify(file: String) throws(HoldfastError) {
        let written = try StoreSnapshot.checksum(file)
        guard written.bytes == bytes, written.checksum.bytes.hex == checksum else {
            throw Self.mismatch("it has \(written.bytes) bytes, and its size or checksum is wrong")
        }
    }

    /// Runs a full check on the store in the directory at `path`, and verifies its digest and its index.
    func verify(storeAt path: String) throws(HoldfastError) {
        let reader = try StoreReader.open(path)
        let check = try StoreCheck.run(reader, .full)
        if let finding = check.findings.first(where: { $0.severity == .error }) { throw Self.mismatch(finding.message) }
        let found = try reader.withSnapshot { (view) throws(HoldfastError) in
            try ReplicaDigest.verifySessionChecksum(view)
            return try ReplicaDigest(view)
        }
        guard found.text == digest, found.position.index == index else {
            throw Self.mismatch(
                "its state is \(found.text) at index \(found.position.index), and should be \(digest) at index \(index)"
            )
        }
    }

    private static func mismatch(_ what: String) -> HoldfastError {
        HoldfastError(
            code: .damaged,
            message: "The snapshot does not match its manifest: \(what). It was not installed. Fetch it again."
        )
    }
}
