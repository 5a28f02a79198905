private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// Makes backups, and restores them as new stores.
package enum StoreBackup {
    /// Copies the store at `source`, which may be in use, into a new directory.
    ///
    /// The backup is a consistent snapshot of one commit. It is read in a single transaction, which keeps LMDB from
    /// reusing pages, so the store's file can grow meanwhile. On return, the backup has passed a full check, and all
    /// its files and their directory entries are synced. If the process is killed, the partial backup is marked
    /// incomplete and cannot be restored.
    ///
    /// A backup can be read like a store, but never opened for writing, because it has the same identity as its source.
    ///
    /// `time`: The creation time to record in the backup.
    package static func make(
        of source: String,
        at destination: String,
        time: Timestamp
    ) throws(HoldfastError) -> StoreCompact.Report {
        let report = try StoreCompact.copy(from: source, to: destination, Rewriting(.backup(time)))
        FaultPoint.reach(.backup)
        return report
    }

    /// Creates a new local store with a new identity from the backup or closed store at `backup`.
    ///
    /// The source may belong to a replica. On return, the new store has passed a full check and is durable. The backup
    /// is not changed.
    ///
    /// Writes that were appended after the backup are missing from it, so the regions are marked as needing a
    /// resynchronisation, and the queues get new positions. Stores that use write-ahead replication mark no region,
    /// because each database reports its own log position.
    ///
    /// `epochSeen`: The greatest epoch that any region or receiver has seen. The new store gets a greater one. Unless
    /// this is the backup's epoch, the primary is marked too, and the store grants no lease until an operator has named
    /// the region with the newest data.
    /// `mayLackWrites`: False if the source has every acknowledged write. Then no region is marked, the positions and a
    /// write-ahead log continue, and so does the epoch without `epochSeen`.
    package static func restore(
        _ backup: String,
        to destination: String,
        as identity: StoreID,
        epochSeen: UInt64? = nil,
        mayLackWrites: Bool = true
    ) throws(HoldfastError) -> StoreCompact.Report {
        let restoration = Restoration(identity, epochSeen: epochSeen, mayLackWrites: mayLackWrites)
        let report = try StoreCompact.copy(from: backup, to: destination, Rewriting(.restored(restoration)))
        FaultPoint.reach(.restore)
        return report
    }
}

extension StoreReader {
    /// Throws if the store is a backup, which must not be changed.
    package func checkNoBackup() throws(HoldfastError) {
        try withSnapshot { (view) throws(HoldfastError) in
            guard view.superblock.backedUp == nil else { throw try view.backupRefusal().at(path) }
        }
    }
}
