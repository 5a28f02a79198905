package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A change of a deployment or of its queues.
///
/// A standalone controller executes a command in its own store. A replicated controller proposes the command to the
/// log, and every replica executes it from there: see ``execute(in:now:version:)``.
package enum FailoverCommand: Sendable, Hashable {
    /// Sets the configuration. The first such command creates the deployment, with `local` as its primary.
    case configure(FailoverConfiguration, limits: QueueLimits?, force: Bool, ifEpoch: UInt64?)
    case heartbeat(RegionID)
    /// Reports how long each region has been silent, in milliseconds.
    ///
    /// Regions that are not listed keep their last-seen time. The command also drops entries that are too old, if the
    /// policy is to drop.
    case observe([RegionSilence])
    case demoteAndPromote(RegionID, ifEpoch: UInt64?)
    /// Replaces the acting primary with a region that the caller names; from ``choosingVersion`` on.
    case replacePrimary(RegionID, with: RegionID, force: Bool, ifEpoch: UInt64?)
    case switchover(RegionID, ifEpoch: UInt64?)
    /// A step of a change of the acting primary that waits for leases; from ``choosingVersion`` on.
    case closing(PendingChangeStep)
    /// Changes only the lease of the configuration; from ``choosingVersion`` on.
    case setLease(Int64?)
    case readmit(RegionID, maximumPending: UInt64, force: Bool, ifEpoch: UInt64?)
    case pause(RegionID, reason: String, until: Timestamp?)
    /// `until`: If it is set, the command only ends a pause that was to last until then.
    case resume(RegionID, until: Timestamp?)
    case clearResync(RegionID)
    case append([RegionID], [LogFrame], ifEpoch: UInt64?)
    /// `batch`: The batch that was sent; nil if the caller names only a position.
    case acknowledge(RegionID, through: UInt64, batch: SentBatch?, ifEpoch: UInt64?)
    case drain(RegionID, max: UInt32)
    /// Removes the entries up to a place, which the caller has stored elsewhere; from ``choosingVersion`` on.
    case take(RegionID, through: QueuePlace)
    /// Drops at once what the next append would drop; from ``choosingVersion`` on.
    case dropExcess(RegionID)
    case setLimits(RegionID, QueueLimits)
    case setTotalLimits(TotalLimits)
    case setReplaySettings(RegionID, ReplaySettings)
    case park(RegionID, ParkedEntries)
    case retryDead(RegionID, DeadLetterSelection, below: UInt64)
    case dropDead(RegionID, DeadLetterSelection, below: UInt64)
    /// Stores how often the region has refused the entry at this place, if it is still at the head of the queue.
    case setAttempts(RegionID, at: QueuePlace, UInt32)
    /// Makes this version define the effect of all later commands of a replicated log.
    case raiseVersion(UInt32)
    /// A change of the write-ahead log; from ``walVersion`` on.
    case wal(WALCommand)
    /// An append that detects a restored outbox and counts late writes; from ``walVersion`` on.
    case appendFromOutbox([RegionID], [LogFrame])
    /// Takes entries out of a queue for an operator; from ``removalVersion`` on.
    case remove(RemovalStep)
    /// Another command, with conditions that are checked in its transaction; from ``contextVersion`` on.
    indirect case withContext(FailoverCommand, Context)

    /// The conditions of a command, and its cause.
    package struct Context: Sendable, Hashable {
        package var ifEpoch: UInt64?
        /// The regions from which the caller has derived a new configuration.
        package var ifRegions: [RegionID]?
        /// Recorded in the history if the command changes the acting primary.
        package var cause: LeadCause?

        package init(ifEpoch: UInt64? = nil, ifRegions: [RegionID]? = nil, cause: LeadCause? = nil) {
            (self.ifEpoch, self.ifRegions, self.cause) = (ifEpoch, ifRegions, cause)
        }

        /// Throws if a condition does not hold.
        package func check(_ machine: FailoverMachine) throws(HoldfastError) {
            try deciding { () throws(FailoverError) in try machine.checkEpoch(ifEpoch) }
            guard let ifRegions, ifRegions != machine.configuration.regions else { return }
            throw HoldfastError(
                code: .illegalTransition,
                message:
                    "A concurrent request added or removed a region. Nothing was changed. Retry this request."
            )
        }
    }

    /// The command with a context; the command itself if the context is empty.
    package func with(_ context: Context) -> Self { context == Context() ? self : .withContext(self, context) }

    /// The command without its context, and the context.
    package var parts: (command: Self, context: Context) {
        guard case .withContext(let command, let context) = self else { return (self, Context()) }
        return (command, context)
    }

    /// The command with its cause, if it can change the acting primary, and if `version` can record that.
    package func caused(by cause: LeadCause?, version: UInt32) -> Self {
        switch self {
        case .demoteAndPromote, .replacePrimary, .switchover, .closing(.finish):
            version >= Self.contextVersion ? with(Context(cause: cause)) : self
        default: self
        }
    }

    /// The steps of a ``Closing``; all but the first ones name its number.
    package enum PendingChangeStep: Sendable, Hashable {
        case handover(to: RegionID, withinMilliseconds: Int64, ifEpoch: UInt64?)
        case failover(of: RegionID, Closing.Kind, ifEpoch: UInt64?)
        case advance(UInt64, to: Closing.Stage)
        case finish(UInt64)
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

    /// A position of one queue.
    package struct QueuePlace: Sendable, Hashable {
        package var queue: UInt32
        package var position: UInt64

        package init(queue: UInt32, position: UInt64) {
            self.queue = queue
            self.position = position
        }
    }

    /// The command of a failover; without a successor, the best secondary leads.
    package static func failover(of failed: RegionID, to successor: RegionID?, force: Bool, ifEpoch: UInt64?) -> Self {
        successor.map { .replacePrimary(failed, with: $0, force: force, ifEpoch: ifEpoch) }
            ?? .demoteAndPromote(failed, ifEpoch: ifEpoch)
    }

    /// The newest version of the commands' effects that this program knows.
    package static let versionMax: UInt32 = 6
    /// From this version on, an append compares a repeated write with the queued write of the same identity.
    ///
    /// In older versions, the identity alone makes a write a duplicate.
    static let comparingVersion: UInt32 = 2
    /// From this version on, a failover prefers regions that are not behind, and the caller can name the successor.
    package static let choosingVersion: UInt32 = 3
    /// From this version on, a deployment can use write-ahead replication.
    package static let walVersion: UInt32 = 4
    /// From this version on, every command can have an epoch condition, and the history has the causes of failovers.
    package static let contextVersion: UInt32 = 5
    /// From this version on, an operator can drop, park and move queued entries.
    package static let removalVersion: UInt32 = 6
}

/// The outcome of a command: a result, or a refusal that changed nothing.
package enum FailoverOutcome: Sendable, Hashable {
    case done
    case events([FailoverEvent])
    case promotion(Promotion)
    case appended([AppendReceipt])
    case acknowledged(AcknowledgeReceipt)
    case drained(DrainReceipt)
    /// The number of entries that were parked or removed, or of dead letters that were settled, and whether these were the last
    /// ones; or the number of a new closing; or the fence of the write-ahead log.
    case count(UInt64, isLast: Bool)
    case refused(HoldfastError)

    /// The events of a change of the machine.
    package var events: [FailoverEvent] {
        switch self {
        case .events(let events): events
        case .promotion(let promotion): promotion.events
        default: []
        }
    }

    /// Both regions of a promotion.
    ///
    /// - Throws: `damaged` if the outcome is that of another kind of command.
    package var promotion: Promotion {
        get throws(HoldfastError) {
            guard case .promotion(let promotion) = self else { throw Self.wrong }
            return promotion
        }
    }

    /// The receipt of an acknowledgement.
    ///
    /// - Throws: `damaged` if the outcome is that of another kind of command.
    package var acknowledged: AcknowledgeReceipt {
        get throws(HoldfastError) {
            guard case .acknowledged(let receipt) = self else { throw Self.wrong }
            return receipt
        }
    }

    /// The number of dead letters that were settled.
    ///
    /// - Throws: `damaged` if the outcome is that of another kind of command.
    package var settled: StoreTransaction.Settled {
        get throws(HoldfastError) {
            guard case .count(let count, let isLast) = self else { throw Self.wrong }
            return StoreTransaction.Settled(count: count, isLast: isLast)
        }
    }

    /// The error for an outcome that is that of another kind of command.
    package static let wrong = HoldfastError(
        code: .damaged,
        message: "The stored outcome of a command belongs to another kind of command."
    )
}
