internal import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// What a restore or a migration cannot keep or cannot know, which both programs find out before they write anything.
package struct RestoreReview: Sendable {
    /// What the operator must know about the new store.
    package private(set) var warnings: [String] = []
    /// The limits that queues would exceed, because local stores and replicas measure them differently.
    package private(set) var exceededLimits: [String] = []
    /// The number of queued entries that the reset of the write-ahead log would discard.
    package private(set) var discardedEntries: UInt64 = 0
    /// Whether an operator must name the primary of the new store.
    package private(set) var awaitsPrimary = false

    /// Reviews the source that `view` reads; `epochSeen` and `mayLackWrites` are those of the ``Restoration``.
    package init(
        of view: borrowing StoreView,
        toReplicas: Bool,
        epochSeen: UInt64?,
        mayLackWrites: Bool
    ) throws(HoldfastError) {
        guard let machine = try view.deployment() else { return }
        let (queues, hasWAL) = (try view.regionRows().map(\.1), view.superblock.hasWAL)
        let isReplica = view.superblock.mode != .local
        if let epochSeen, epochSeen > machine.epoch, !mayLackWrites {
            throw .invalid(
                field: "epoch",
                "The source is in epoch \(machine.epoch), so it is not up to date if a region has seen epoch "
                    + "\(epochSeen). Nothing was changed. Correct --epoch, or make a backup of the source and restore that."
            )
        }
        let isOutdated = epochSeen.map { $0 > machine.epoch } ?? mayLackWrites
        awaitsPrimary = !hasWAL && (machine.leases.awaitsPrimary || isOutdated)
        if let wal = try view.wal(), mayLackWrites || wal.isStale {
            let entries = queues.reduce(0) { $0 &+ $1.entries }
            if mayLackWrites { discardedEntries = entries }
            warnings.append(
                "The write-ahead log is reset when the new store starts. That discards its \(entries) queued "
                    + "entries, and every database that is behind then needs a resynchronisation."
            )
        } else if mayLackWrites {
            warnings.append(
                "Writes that were appended after this copy are missing, including any that were queued for the primary. "
                    + "Entries that have left their queues since are sent again."
            )
        }
        if mayLackWrites || isReplica || !toReplicas {
            warnings.append(
                "Nothing stops \(isReplica ? "the previous replicas" : "the original store") from accepting writes and "
                    + "granting leases. Shut that deployment down for good before you start this one."
            )
        }
        guard isReplica != toReplicas else { return }
        if discardedEntries == 0 { exceededLimits = try view.limitsExceededByMigration() }
        if try view.totalLimits().bytesMax != nil || queues.contains(where: { $0.limits.bytesMax != nil }) {
            warnings.append("The byte limits count \(toReplicas ? "uncompressed" : "stored") bytes from now on.")
        }
    }

    /// Throws if a queue would exceed a limit; `advice` says how to raise the limits of this source.
    package func checkLimits(advice: String) throws(HoldfastError) {
        guard !exceededLimits.isEmpty else { return }
        throw .invalid(field: "limits", "\(exceededLimits.joined(separator: " ")) Nothing was changed. \(advice)")
    }
}
