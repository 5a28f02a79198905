package import RegionFailover
private import ReplayStore

// The command version of a replicated log decides which commands may be proposed, and what their effect is. It is
// raised only once every member knows the new version, because a member stops at a command that it does not know.

extension FailoverCommand {
    /// The newest command version that this build supports.
    package static let versionMax: UInt32 = 11
    /// From this version on, an append compares a repeated write with the queued write of the same identity.
    ///
    /// In older versions, the identity alone makes a write a duplicate.
    static let comparingVersion: UInt32 = 2
    /// From this command version on, a failover prefers regions that are not behind, and the caller can name the
    /// successor.
    package static let choosingVersion: UInt32 = 3
    /// From this version on, a deployment can use write-ahead replication.
    package static let walVersion: UInt32 = 4
    /// From this version on, any command can have an epoch precondition, and the history records why failovers occur.
    package static let contextVersion: UInt32 = 5
    /// From this version on, an operator can drop, park and move queued entries.
    package static let removalVersion: UInt32 = 6
    /// From this version on, the target of a move stores a receipt.
    package static let receiptVersion: UInt32 = 7
    /// From this version on, write-ahead replication can be stopped, and records no `replayed` events.
    package static let walStopVersion: UInt32 = 7
    /// From this version on, the rows of the regions' databases are compared.
    package static let rowComparisonVersion: UInt32 = 7
    /// From this version on, appends carry the provenance of old writes, a move can leave entries behind and carries
    /// the resync mark, and that mark prevents the start of write-ahead replication.
    package static let requeueVersion: UInt32 = 8
    /// From this version on, a region that is stuck at an entry of the write-ahead log is not promoted, and is replaced
    /// as the primary.
    static let stuckVersion: UInt32 = 8
    /// From this version on, a region that is added again continues above its earlier positions.
    package static let continuedPositionsVersion: UInt32 = 9
    /// From this version on, the provenance of an old write includes the time of its acceptance.
    static let provenanceTimeVersion: UInt32 = 9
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

    /// The command version that a command needs, and what the refusal says about it.
    package struct RequiredVersion: Sendable {
        package let version: UInt32
        /// The name of the operation.
        package let attempt: String
        package let region: RegionID?
        /// What the older versions lack, as a clause.
        package let lack: String
        /// What the caller can do besides completing the upgrade, as the end of a sentence.
        package var alternative = ""

        fileprivate init(_ version: UInt32, _ attempt: String, _ region: RegionID?, _ lack: String) {
            (self.version, self.attempt, self.region, self.lack) = (version, attempt, region, lack)
        }
    }

    /// What the log's version must be before this command may be proposed; nil if every version has the command.
    ///
    /// The switches have no default, so that a new command cannot be forgotten.
    package var requiredVersion: RequiredVersion? {
        typealias Need = RequiredVersion
        switch self {
        case .heartbeat, .observe, .demoteAndPromote, .switchover, .readmit, .pause, .resume, .clearResync, .append,
            .acknowledge, .drain, .setLimits, .setTotalLimits, .setReplaySettings, .park, .retryDead, .dropDead,
            .setAttempts, .raiseVersion:
            return nil
        case .configure(let configuration, _, _, _):
            return configuration.leaseMilliseconds == nil ? nil : Self.setLease(nil).requiredVersion
        case .setLease: return Need(Self.choosingVersion, "configure", nil, "there are no leases")
        case .closing: return Need(Self.choosingVersion, "switchover", nil, "a change of the primary cannot wait")
        case .replacePrimary(_, let successor, _, _):
            var need = Need(Self.choosingVersion, "demoteAndPromote", successor, "the next primary cannot be named")
            need.alternative = ", or leave out the region's name: the failover plan then chooses the primary"
            return need
        case .take(let region, _): return Need(Self.choosingVersion, "drain", region, "the tool cannot drain a queue")
        case .dropExcess(let region):
            return Need(Self.choosingVersion, "dropExcess", region, "only an append drops entries")
        case .appendFromOutbox: return Need(Self.walVersion, "append", nil, "a restored outbox is not detected")
        case .wal(let command): return Self.requiredVersion(of: command)
        case .remove(let step) where step.isSelective:
            return Need(Self.requeueVersion, "remove", step.intent.region, "a move cannot leave entries behind")
        case .remove(let step):
            return Need(Self.removalVersion, "remove", step.intent.region, "queued entries cannot be removed")
        case .appendMoved(let region, _, _): return Need(Self.receiptVersion, "move", region, "a move has no receipt")
        case .appendRequeued: return Need(Self.requeueVersion, "append", nil, "old writes cannot be recorded as such")
        case .markResync(let region):
            return Need(Self.requeueVersion, "move", region, "a move cannot carry the mark 'needsResync'")
        case .withContext(let command, _):
            if let need = command.requiredVersion, need.version >= Self.contextVersion { return need }
            return Need(Self.contextVersion, "change", nil, "a condition is not checked together with its change")
        }
    }

    private static func requiredVersion(of command: WALCommand) -> RequiredVersion {
        let (version, lack) =
            switch command {
            case .start, .reset, .skip, .append, .claimed, .report: (walVersion, "there is no write-ahead replication")
            case .stop: (walStopVersion, "write-ahead replication cannot be stopped")
            case .verify, .compared: (rowComparisonVersion, "the databases cannot be compared")
            }
        return RequiredVersion(version, "writeAhead", nil, lack)
    }
}
