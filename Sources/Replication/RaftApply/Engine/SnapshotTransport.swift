public import ReplayStore

/// Transfers snapshots between members; the log itself holds only their manifests.
public protocol SnapshotTransport: Sendable {
    /// Makes a snapshot's file available to the other members.
    ///
    /// On return, other members can fetch the snapshot, even after this member has restarted. The transport may delete
    /// older snapshots.
    ///
    /// - Parameters:
    ///   - path: The snapshot's file; the caller deletes it afterwards.
    ///   - manifest: The snapshot's manifest.
    /// - Returns: The manifest, with the location of the file.
    /// - Throws: `HoldfastError`; then nothing was offered.
    func offer(_ path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> SnapshotManifest

    /// Fetches a snapshot into a file.
    ///
    /// The caller verifies the file.
    ///
    /// - Parameters:
    ///   - manifest: The published manifest.
    ///   - path: The file to write, which must not exist.
    /// - Throws: `HoldfastError`; then ignore what is at `path`.
    func fetch(_ manifest: SnapshotManifest, to path: String) async throws(HoldfastError)

    /// Deletes the snapshots of one member that are older than the newest published one, since nobody fetches them.
    ///
    /// Each member calls this regularly with its own name. By default, it does nothing.
    func discardSnapshots(of member: String, before index: UInt64) async
}

extension SnapshotTransport {
    /// Keeps all snapshots.
    public func discardSnapshots(of member: String, before index: UInt64) async {}
}
