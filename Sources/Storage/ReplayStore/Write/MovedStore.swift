package import RegionFailover
internal import ReplayFormat

// A store that has moved into a cluster is marked as a backup, so that earlier releases also refuse to change it. The
// row `moved` of the superblock adds the name of the cluster.

private let movedKey = Key.text("moved")

extension StoreTransaction {
    /// Makes the store refuse every later opening for writing; `cluster` describes where its data is now.
    package mutating func markMoved(to cluster: String, at time: Timestamp) throws(HoldfastError) {
        (core.superblock.backedUp, core.superblockChanged) = (time, true)
        try put(Array(cluster.utf8), key: movedKey, in: .superblock)
    }
}

extension StoreView {
    /// The cluster that this store was migrated to; nil if it was not migrated.
    package func movedTo() throws(HoldfastError) -> String? {
        try row(movedKey, in: .superblock).map { String(decoding: $0, as: UTF8.self) }
    }

    /// The error for an attempt to change a store that is marked as a backup.
    package func backupRefusal() throws(HoldfastError) -> HoldfastError {
        guard let cluster = try movedTo() else { return .isBackup }
        return HoldfastError(
            code: .replicatedStore,
            message:
                "The store has moved into \(cluster), and accepts no more changes. Nothing was changed. Use the URL of a "
                + "replica in place of this directory."
        )
    }
}
