internal import ReplayFormat
package import ReplayStore

// The command version of a replicated log defines the effect of its commands. A member proposes only from `versionMin`
// on. The earlier rules remain because their entries are stored data: a member that restarts or joins executes them
// again, and must reach the same state as the members that executed them first.

extension FailoverCommand {
    /// The newest command version that this build can execute, to which the leader raises the log.
    package static let versionMax: UInt32 = 12
    /// The oldest command version in which this build proposes, which is the newest one of the previous release.
    package static let versionMin: UInt32 = 11

    /// From this version on, an append compares a repeated write with the queued write of the same identity.
    static let comparingVersion: UInt32 = 2
    /// From this version on, a failover prefers regions that are not behind.
    static let choosingVersion: UInt32 = 3
    /// From this version on, write-ahead replication records no `replayed` events.
    static let walStopVersion: UInt32 = 7
    /// From this version on, a resync mark prevents the start of write-ahead replication.
    static let requeueVersion: UInt32 = 8
    /// From this version on, a region that is stuck at an entry of the write-ahead log is not promoted, and is replaced
    /// as the primary.
    static let stuckVersion: UInt32 = 8
    /// From this version on, a region that is added again continues above its earlier positions.
    package static let continuedPositionsVersion: UInt32 = 9
    /// From this version on, stopping the write-ahead log of a store that awaits its primary marks every region.
    static let formerPrimaryMarkVersion: UInt32 = 9
    /// From this version on, a move marks the region of its source as needing a resync.
    static let movedAwayMarkVersion: UInt32 = 9
    /// From this version on, the replicas assign identities with a `Numbering`.
    package static let numberingVersion: UInt32 = 10
    /// From this version on, empty queues forget the gaps in the numbers of an application's writes.
    package static let forgottenGapsVersion: UInt32 = 11
    /// From this version on, an application's first write after a restore starts the `Numbering`, if no session has.
    package static let provisionalNonceVersion: UInt32 = 11
    /// From this version on, only a complete region is promoted, and it writes only after its predecessor has stopped
    /// and its backlog has arrived.
    ///
    /// Before it, the failover machine has its legacy rules.
    package static let safeLeadVersion: UInt32 = 12
    /// From this version on, the store records the boundaries of appends, what the regions have responded, the queue
    /// position at which a marked region lacks writes, and hashes of writes that expose a reused identity.
    package static let deliveryVersion: UInt32 = 12

    /// The command without what a log of `version` cannot carry; nil if nothing is left of it.
    ///
    /// - Throws: `illegalTransition` for a setting that such a log cannot store.
    package func adapted(to version: UInt32) throws(HoldfastError) -> Self? {
        guard version < Self.deliveryVersion else { return self }
        switch self {
        case .withContext(let command, let context): return try command.adapted(to: version)?.with(context)
        case .acknowledge(let region, let through, var batch, let epoch):
            batch?.report = nil
            return .acknowledge(region, through: through, batch: batch, ifEpoch: epoch)
        case .recordFailure, .identifyOutbox, .recordEpochSeen: return nil
        case .clearResync(let region, _): return .clearResync(region)
        case .recordMissingWrite(let region, _): return .markResync(region)
        case .setReplaySettings(_, let settings) where settings.receipts != .auto:
            throw HoldfastError(
                code: .illegalTransition,
                message: "The setting 'receipts' needs this release on all members. Nothing was changed. Complete the "
                    + "upgrade first."
            )
        default: return self
        }
    }
}
