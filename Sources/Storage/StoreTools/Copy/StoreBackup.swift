private import Platform
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// Makes backups, and restores them as new stores.
package enum StoreBackup {
    /// Copies the store at `source`, which may be in use, into a new directory.
    ///
    /// The backup has the store's state as of one commit. It is read in one transaction, which keeps LMDB from reusing
    /// pages, so the store's file can grow meanwhile. On return, the backup has passed a full check, and all its files
    /// and their directory entries are on the disk. If the process is killed, a partial backup is marked incomplete,
    /// and cannot be restored.
    ///
    /// A backup can be read like a store, but never opened for writing, because it has its store's identity.
    ///
    /// `time`: The time that the backup records for its creation.
    package static func make(
        of source: String,
        at destination: String,
        time: Timestamp
    ) throws(HoldfastError) -> StoreCompact.Report {
        let report = try StoreCompact.copy(from: source, to: destination, Rewriting(.backup(time)))
        FaultPoint.reach(.backup)
        return report
    }

    /// Creates a new local store with a new identity from the backup, or the closed store, at `backup`.
    ///
    /// The source can be that of a replica.
    ///
    /// On return, the new store has passed a full check and is on the disk. The backup is not changed.
    ///
    /// Nobody knows what was appended after the backup. So every region but the acting primary is marked as needing a
    /// resynchronisation, unless the store has a write-ahead log.
    ///
    /// `epochSeen`: The greatest epoch that any region or receiver has seen; the new store's epoch is then greater. If
    /// it is nil, the epoch stays that of the backup.
    package static func restore(
        _ backup: String,
        to destination: String,
        as identity: StoreID,
        epochSeen: UInt64? = nil
    ) throws(HoldfastError) -> StoreCompact.Report {
        let report = try StoreCompact.copy(
            from: backup,
            to: destination,
            Rewriting(.restored(Restoration(identity, epochSeen: epochSeen)))
        )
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
