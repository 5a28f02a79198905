internal import HoldfastPlatform
internal import HoldfastStoreTools
public import ReplayStore

/// Transfers snapshots through a directory that every member can reach, such as a mounted volume.
///
/// Use the directory only for snapshots. A store belongs on a local disk.
public struct DirectoryTransport: SnapshotTransport {
    /// The path of the shared directory, which must lead to the same files on every member.
    public let path: String

    /// The number of its own snapshots that a member keeps.
    ///
    /// Keeping two lets another member finish fetching the previous snapshot after a new one has been offered.
    private static let kept = 2
    private static let suffix = ".snapshot"

    /// Creates a transport over a directory, which is created with the first snapshot.
    public init(path: String) { self.path = path }

    /// Links or copies the snapshot into the directory, under a name made of the member and the index.
    public func offer(_ path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> SnapshotManifest {
        if !FileSystem.exists(self.path) {
            try system { () throws(SystemError) in try FileSystem.makeDirectory(self.path) }
        }
        let name = Self.name(manifest.member, manifest.index)
        let place = self.path + "/" + name
        let scratch = place + ".new"
        if FileSystem.exists(scratch) { try system { () throws(SystemError) in try FileSystem.remove(scratch) } }
        try StoreSnapshot.link(path, to: scratch)
        try system { () throws(SystemError) in
            try FileSystem.rename(scratch, to: place)
            try FileSystem.syncDirectory(self.path)
        }
        remove(names(of: manifest.member).dropLast(Self.kept))
        var offered = manifest
        offered.location = name
        return offered
    }

    /// Copies the snapshot out of the directory.
    public func fetch(_ manifest: SnapshotManifest, to path: String) async throws(HoldfastError) {
        guard !manifest.location.isEmpty, !manifest.location.contains("/") else {
            throw HoldfastError(code: .notFound, message: "The snapshot's manifest names no file of '\(self.path)'.")
        }
        do throws(HoldfastError) {
            try StoreSnapshot.copy(self.path + "/" + manifest.location, to: path)
        } catch {
            guard error.code == .notFound else { throw error }
            throw HoldfastError(
                code: .logUnavailable,
                message:
                    "The snapshot '\(manifest.location)' is not in '\(self.path)'. Check that all members share this "
                    + "directory. The replica will retry."
            )
        }
    }

    /// Deletes the member's snapshots with a lower index.
    public func discardSnapshots(of member: String, before index: UInt64) {
        remove(names(of: member).prefix { $0 < Self.name(member, index) })
    }

    private static func name(_ member: String, _ index: UInt64) -> String {
        let digits = String(index)
        return member + "-" + String(repeating: "0", count: 20 - digits.count) + digits + suffix
    }

    /// The files of a member's snapshots, oldest first.
    private func names(of member: String) -> [String] {
        // Only the length of the name distinguishes the files of member "eu" from those of "eu-west".
        let length = Self.name(member, 0).utf8.count
        let all = (try? FileSystem.names(in: path)) ?? []
        return all.filter { $0.hasPrefix(member + "-") && $0.hasSuffix(Self.suffix) && $0.utf8.count == length }
            .sorted()
    }

    private func remove(_ names: ArraySlice<String>) {
        // If a file cannot be removed, the next call tries again.
        for name in names { try? FileSystem.remove(path + "/" + name) }
    }
}
