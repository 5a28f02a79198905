package import RegionFailover
internal import ReplayFormat

// A store that was migrated to a cluster is marked as a backup, so that even releases that know nothing of migration
// refuse to change it. The superblock's row `moved` holds the name of the cluster.

private let movedKey = Key.text("moved")

extension StoreTransaction {
    /// Marks the store as migrated to `cluster`, after which it can no longer be opened for writing.
    package mutating func markMoved(to cluster: String, at time: Timestamp) throws(HoldfastError) {
        core.superblock.backedUp = time
        core.running.superblockChanged = true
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
