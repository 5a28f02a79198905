/// Decides when the leader publishes a snapshot, and how far it trims the log.
///
/// A snapshot copies the whole store, so with a fixed interval the total work would be quadratic in the size of a
/// backlog. The interval, measured in bytes of log growth, is therefore at least the size of the last snapshot. For a
/// large store, the log cannot retain that much. The leader then trims the entries that are durable on two members
/// without taking a snapshot, and publishes one on demand.
struct LogRetention: Sendable {
    let options: ReplicaOptions
    let members: [MemberReport]
    let hasTransport: Bool
    /// The newest published snapshot.
    var snapshot: SnapshotManifest?
    /// The indices after which members need the log, because they fetch a snapshot or catch up after one.
    var heldIndices: [UInt64] = []

    /// The cap on the bytes that the log retains because of ``ReplicaOptions/logRetainedEntries``.
    private static let retainedEntriesBytesMax: UInt64 = 64 << 20
    /// The cap on the additional bytes that the log retains during the transfer of a snapshot.
    private static let transferBytesMax: UInt64 = 256 << 20
    /// The size in bytes below which a snapshot is so cheap that it does not lengthen the interval between snapshots.
    private static let smallBytes: UInt64 = 1 << 20
    /// A snapshot is also due after one entry for each `entryBytes` of the interval, and at least `entriesMin` of them.
    ///
    /// Once etcd has compacted its history, a returning replica lists every entry of the log, however small it is.
    private static let (entryBytes, entriesMin): (UInt64, UInt64) = (1024, 1 << 16)

    var snapshotIndex: UInt64 { snapshot?.index ?? 0 }

    /// The maximum number of bytes that the log retains after the newest snapshot.
    private var logBytesMax: UInt64 {
        min(options.snapshotEveryBytes, .max / 2) + min(options.logRetainedBytes, .max / 2)
    }

    /// The last index that is in a snapshot or durable on two members, and so survives the loss of a disk without the
    /// log.
    private var redundantIndex: UInt64 {
        max(snapshotIndex, members.map(\.syncedIndex).sorted(by: >).dropFirst().first ?? 0)
    }

    /// Whether to publish a snapshot now, given that it would have a size of `liveBytes`.
    func isSnapshotDue(_ growth: LogGrowth, liveBytes: UInt64) -> Bool {
        let published = snapshot?.bytes ?? 0
        // The store has shrunk to less than half the size of the published snapshot, as it does when a backlog has been
        // delivered. Publish a new snapshot, so that the large one can be deleted.
        if published > 2 * liveBytes + 4 * Self.smallBytes { return true }
        let size = min(published, liveBytes)
        let interval = max(options.snapshotEveryBytes, size > Self.smallBytes ? size : 0)
        if interval <= logBytesMax, growth.bytes(after: snapshotIndex) >= interval { return true }
        if growth.entries(after: snapshotIndex) >= max(Self.entriesMin, interval / Self.entryBytes) { return true }
        return growth.bytes(after: redundantIndex) > logBytesMax
    }

    /// The index through which the log should be trimmed now; nil if nothing can be trimmed.
    func trimIndex(_ growth: LogGrowth) -> UInt64? {
        guard var through = members.map(\.syncedIndex).min() else { return nil }
        if hasTransport {
            // Keep at most `logRetainedBytes` for lagging members. A member that is further behind must install a
            // snapshot.
            through = max(through, growth.trimIndex(keepingBytes: options.logRetainedBytes) ?? 0)
            // Keep the entries after the newest snapshot, which an empty replica needs after installing it. If they are
            // too large or already incomplete, trim those that a snapshot or two members have stored.
            let keepsSnapshot =
                snapshotIndex >= growth.trimmedThrough && growth.bytes(after: snapshotIndex) <= logBytesMax
            through = min(through, keepsSnapshot ? snapshotIndex : redundantIndex)
            // A snapshot is useless without the entries that follow it. If the transfer is faster than the writes, they
            // are smaller than the snapshot.
            let transferBytes = min(snapshot?.bytes ?? 0, Self.transferBytesMax)
            for held in heldIndices where held >= growth.trimmedThrough {
                let bytes = growth.bytes(after: held)
                if bytes - min(bytes, transferBytes) <= logBytesMax { through = min(through, held) }
            }
        }
        let (byCount, byBytes) = (
            growth.trimIndex(keepingEntries: options.logRetainedEntries),
            growth.trimIndex(keepingBytes: Self.retainedEntriesBytesMax)
        )
        through = min(through, max(byCount ?? 0, byBytes ?? 0))
        return through > growth.trimmedThrough ? through : nil
    }
}
