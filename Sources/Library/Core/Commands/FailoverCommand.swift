package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A deterministic state change of a deployment or of its queues.
///
/// A local controller executes a command directly in its store. A replicated controller proposes the command to the
/// log, and every replica executes it once it is committed: see ``execute(in:now:version:)``.
package enum FailoverCommand: Sendable, Hashable {
    /// Sets the configuration. The first such command creates the deployment, with `local` as its primary.
    case configure(FailoverConfiguration, limits: QueueLimits?, force: Bool, ifEpoch: UInt64?)
    case heartbeat(RegionID)
    /// Reports that a region has responded to a batch or a probe.
    case response(RegionID)
    /// Reports how long each region has been silent, in milliseconds.
    ///
    /// Regions that are not listed keep their last-seen time. The command also drops entries that exceed their queue's
    /// age limit, if the overflow policy allows dropping.
    case observe([RegionSilence])
    case demoteAndPromote(RegionID, ifEpoch: UInt64?)
    /// Fails over to a successor that the caller names.
    case replacePrimary(RegionID, with: RegionID, force: Bool, ifEpoch: UInt64?)
    case switchover(RegionID, ifEpoch: UInt64?)
    /// A step of a failover or switchover that must wait for leases.
    case closing(PendingChangeStep)
    /// Records that the primary runs a keeper, before it gets the first lease of its epoch.
    case recordKeeper(RegionID)
    /// Records that the primary has an outbox, for which a switchover must wait.
    case recordOutbox(RegionID)
    /// Records the outbox plug behind a region's lease requests, and marks the region if that has lost its data.
    ///
    /// The outcome is `done` only if the outbox is accepted.
    case identifyOutbox(RegionID, OutboxIdentity)
    /// Reports an epoch that a keeper or a receiver has seen; a later one than the store's shows that it went back.
    case recordEpochSeen(UInt64)
    /// Changes the lease duration, and keeps the rest of the configuration.
    case setLease(Int64?)
    case readmit(RegionID, maximumPending: UInt64, force: Bool, ifEpoch: UInt64?)
    case pause(RegionID, reason: String, until: Timestamp?)
    /// Ends the pause of a region's replay.
    ///
    /// With `until`, it does so only if the current pause has that deadline, so that a timer cannot end a newer pause.
    case resume(RegionID, until: Timestamp?)
    /// Clears a region's mark; without `force`, only once no queued entry could overwrite the copy of its data.
    case clearResync(RegionID, force: Bool = false)
    case append([RegionID], [LogFrame], ifEpoch: UInt64?)
    /// Removes the entries up to a position from a region's queue, because the region has stored them.
    ///
    /// `batch`: The batch that was sent; nil if the caller names only a position.
    case acknowledge(RegionID, through: UInt64, batch: SentBatch?, ifEpoch: UInt64?)
    case drain(RegionID, max: UInt32)
    /// Removes the entries up to a position, after the caller has saved them elsewhere.
    case take(RegionID, through: QueuePlace)
    /// Enforces the queue's limits now, instead of at the next append.
    case dropExcess(RegionID)
    case setLimits(RegionID, QueueLimits)
    case setTotalLimits(TotalLimits)
    case setReplaySettings(RegionID, ReplaySettings)
    case park(RegionID, ParkedEntries)
    case retryDead(RegionID, DeadLetterSelection, below: UInt64)
    /// Retries as many of the dead letters as fit into one transaction, unless a write of their keys has arrived since
    /// the check.
    ///
    /// The outcome is that of an append, without a receipt if none of them is left.
    case retryChecked(DeadLetterSelection, OrderCheck)
    case dropDead(RegionID, DeadLetterSelection, below: UInt64)
    /// Persists how often the region has rejected the entry at a position, if that entry is still at the head of the
    /// queue.
    case setAttempts(RegionID, at: QueuePlace, UInt32)
    /// Raises the command version, which defines the effect of all later commands in a replicated log.
    case raiseVersion(UInt32)
    /// A change to the write-ahead log.
    case wal(WALCommand)
    /// Queues writes from a region's outbox.
    ///
    /// Unlike `append`, it detects that the outbox was restored from a backup, counts the writes that arrive after
    /// their sender has ceased to be the primary, and sets those aside that nobody can order. Under the legacy rules,
    /// the command has no sender: it comes from a table of the writes' origin, and all its writes are delivered.
    case appendFromOutbox([RegionID], [LogFrame], OutboxSender? = nil)
    /// Drops, dead-letters or moves queued entries for an operator.
    case remove(RemovalStep)
    /// Queues writes that have been in a queue before, with their provenance.
    case appendRequeued([RegionID], [LogFrame], Requeue)
    /// Marks a region as needing a resync.
    case markResync(RegionID)
    /// Marks a region that lacks a write which it has confirmed; see ``DeliveryRecord/resyncs``.
    case recordMissingWrite(RegionID, resyncs: UInt32)
    /// Stores why a region has not taken the entry at the head of its queue.
    case recordFailure(RegionID, DeliveryRecord.Failure)
    /// Records that the entries up to a position are about to be sent, although one has the key of an earlier dead letter.
    ///
    /// It can also lower the position again, so it has no effect if an entry has left the queue's head meanwhile.
    case recordOvertaking(RegionID, through: UInt64, ifHead: QueuePlace)
    /// Wraps a command with preconditions that are checked in its transaction.
    indirect case withContext(FailoverCommand, Context)

    /// The preconditions of a command, and who requested it and why.
    package struct Context: Sendable, Hashable {
        package var ifEpoch: UInt64?
        /// The region list on which the caller based its new configuration; the command fails if it has changed.
        package var ifRegions: [RegionID]?
        /// Who requested the command and why; the history records this if the command changes the acting primary.
        package var cause: LeadCause?
        /// The settings from which the caller has derived the new ones, as the command that would store them.
        ///
        /// The command fails if they have changed since, because it would undo that change.
        package var ifSettings: FailoverCommand?

        package init(
            ifEpoch: UInt64? = nil,
            ifRegions: [RegionID]? = nil,
            cause: LeadCause? = nil,
            ifSettings: FailoverCommand? = nil
        ) {
            (self.ifEpoch, self.ifRegions, self.cause, self.ifSettings) = (ifEpoch, ifRegions, cause, ifSettings)
        }

        /// Throws if the epoch or the regions differ from the expected ones.
        package func check(_ machine: FailoverMachine) throws(HoldfastError) {
            try mappingFailoverErrors { () throws(FailoverError) in try machine.checkEpoch(ifEpoch) }
            guard let ifRegions, ifRegions != machine.configuration.regions else { return }
            throw HoldfastError(
                code: .illegalTransition,
                message:
                    "A concurrent request added or removed a region. Nothing was changed. Retry this request."
            )
        }
    }

    /// Wraps the command in a context, unless the context is empty.
    package func with(_ context: Context) -> Self { context == Context() ? self : .withContext(self, context) }

    /// Splits the command into the unwrapped command and its context.
    package var parts: (command: Self, context: Context) {
        guard case .withContext(let command, let context) = self else { return (self, Context()) }
        return (command, context)
    }

    /// Whether the command is one with which a replay makes dead letters.
    package var parksEntries: Bool {
        switch parts.command {
        case .park: true
        case .acknowledge(_, _, let batch?, _): !batch.heldBack.isEmpty
        default: false
        }
    }

    /// Records in the command who requested it and why, if it can change the acting primary.
    package func caused(by cause: LeadCause?) -> Self {
        switch self {
        case .demoteAndPromote, .replacePrimary, .switchover, .closing(.finish), .closing(.promote):
            with(Context(cause: cause))
        default: self
        }
    }

    /// The steps of a pending failover or switchover (a ``Closing``).
    ///
    /// `handover` and `failover` begin one, and the other steps identify it by its number.
    package enum PendingChangeStep: Sendable, Hashable {
        case handover(to: RegionID, withinMilliseconds: Int64, ifEpoch: UInt64?)
        case failover(of: RegionID, Closing.Kind, ifEpoch: UInt64?)
        case advance(UInt64, to: Closing.Stage)
        case finish(UInt64)
        /// Completes an automatic failover with the successor that the failure detector has chosen.
        case promote(UInt64, RegionID)
        case withdraw(UInt64)
    }

    /// How long a region has been silent.
    package struct RegionSilence: Sendable, Hashable {
        package var region: RegionID
        package var milliseconds: Int64

        package init(_ region: RegionID, milliseconds: Int64) {
            self.region = region
            self.milliseconds = milliseconds
        }
    }

    /// A position in a queue, together with the queue's number, which distinguishes it from an earlier queue of the
    /// same region.
    package struct QueuePlace: Sendable, Hashable {
        package var queue: UInt32
        package var position: UInt64

        package init(queue: UInt32, position: UInt64) {
            self.queue = queue
            self.position = position
        }
    }

    /// Builds a failover command; without a successor, the best secondary is promoted.
    package static func failover(of failed: RegionID, to successor: RegionID?, force: Bool, ifEpoch: UInt64?) -> Self {
        successor.map { .replacePrimary(failed, with: $0, force: force, ifEpoch: ifEpoch) }
            ?? .demoteAndPromote(failed, ifEpoch: ifEpoch)
    }
}

// MARK: - Versions

// The command version of a replicated log defines the effect of its commands. A member proposes only from `versionMin`
// on. The earlier rules remain because their entries are stored data: a member that restarts or joins executes them
// again, and must reach the same state as the members that executed them first.

extension FailoverCommand {
    /// The newest command version that this build can execute, to which the leader raises the log.
    package static let versionMax: UInt32 = 13
    /// The oldest command version in which this build proposes, which is the newest one of the previous release.
    package static let versionMin: UInt32 = 12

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
    /// From this version on, the store remembers a region's first receipt until the setting `receipts` changes.
    static let keptReceiptsVersion: UInt32 = 13
    /// From this version on, a new primary with a backlog is assumed to take leases if the old one did.
    static let expectedKeeperVersion: UInt32 = 13
    /// From this version on, an acknowledgement can park entries, a transaction can complete an ``OrderCheck``, a discard
    /// does not hide a new dead letter, and a retry under `parkKey` may exceed the limits.
    package static let parkingVersion: UInt32 = 13
    /// From this version on, a replay that keeps up with the appends records no `replayed` events.
    private static let routineVersion: UInt32 = 13

    /// The oldest command version whose members can all decode this command.
    package var requiredVersion: UInt32 {
        switch parts.command {
        case .retryChecked, .recordOvertaking: Self.parkingVersion
        case .acknowledge(_, _, let batch?, _) where !batch.heldBack.isEmpty: Self.parkingVersion
        case .acknowledge(_, _, let batch?, _) where batch.isRoutine: Self.routineVersion
        case .appendRequeued(_, _, let requeue) where !requeue.checks.isEmpty: Self.parkingVersion
        default: 0
        }
    }
}
