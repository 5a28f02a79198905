/// An event of the failover machine, for the history and for operators.
public struct FailoverEvent: Sendable, Hashable {
    /// The kind of an event.
    public enum Kind: Sendable, Hashable {
        /// The region has been silent for at least `suspectAfter`.
        case suspect
        /// The region is a demoted primary, and its heartbeats have stopped again.
        case failed
        /// The first heartbeat has arrived after a silence or a demotion.
        case recovering
        /// A recovering region has sent another heartbeat, and is healthy again.
        case healthy
        /// The region is no longer the acting primary.
        ///
        /// `epoch` is the new epoch, the same as in the promotion that follows.
        case demoted(epoch: UInt64)
        /// The region became the acting primary in place of `replaced`.
        ///
        /// `pending` has the queued writes and the dead letters that the region had not received by then.
        case promoted(replaced: RegionID, epoch: UInt64, pending: QueueSummary)
        /// A replay has delivered the region's backlog, another consumer has emptied its queue, or a drain has removed
        /// entries.
        ///
        /// `entries` is the number of those entries. A replay that keeps up with the appends records no such event.
        case replayed(entries: UInt64)
        /// The region is a healthy secondary again; `forced` is true if the readmission needed `force`.
        case readmitted(forced: Bool)
        /// The region took over from the live region `replaced` in a planned switchover.
        case switchedOver(replaced: RegionID, epoch: UInt64, pending: QueueSummary)
        /// The configuration changed; the added and removed regions are in byte order.
        case configured(added: [RegionID], removed: [RegionID])
        /// Replay to the region was paused.
        case paused
        /// Replay to the region was resumed.
        case resumed
        /// Writes for the region were dropped or damaged: replay alone cannot bring it up to date.
        case resyncNeeded
        /// An operator confirmed that the region is up to date again.
        case resyncCleared
        /// The failure detector itself was stalled and may have missed heartbeats, so every region counts as seen now.
        case detectorPaused

        /// The kind's name, such as `promoted`; it is stable, and can be used in log fields and files.
        public var name: String {
            switch self {
            case .suspect: "suspect"
            case .failed: "failed"
            case .recovering: "recovering"
            case .healthy: "healthy"
            case .demoted: "demoted"
            case .promoted: "promoted"
            case .replayed: "replayed"
            case .readmitted: "readmitted"
            case .switchedOver: "switchedOver"
            case .configured: "configured"
            case .paused: "paused"
            case .resumed: "resumed"
            case .resyncNeeded: "resyncNeeded"
            case .resyncCleared: "resyncCleared"
            case .detectorPaused: "detectorPaused"
            }
        }
    }

    /// What happened.
    public var kind: Kind
    /// The time of the event, on the machine's clock.
    public var at: Timestamp
    /// The region of the event; nil only for `configured` and `detectorPaused`.
    public var region: RegionID?

    /// Creates an event from its properties.
    public init(kind: Kind, at: Timestamp, region: RegionID? = nil) {
        self.kind = kind
        self.at = at
        self.region = region
    }

    /// The kind's name, such as `promoted`.
    public var name: String { kind.name }
}

/// A change of the acting primary.
public struct Promotion: Sendable, Hashable {
    /// The region that was the acting primary.
    public var failed: RegionID
    /// The region that is the acting primary now.
    public var promoted: RegionID
    /// The new epoch.
    ///
    /// Pass it as `ifEpoch` in later commands: they are refused if the acting primary has changed since.
    public var epoch: UInt64
    /// The events that this change produced, in order.
    public var events: [FailoverEvent]
    /// The time from the end of lease grants to the promotion, in milliseconds; nil if no such phase preceded it.
    public var closedMilliseconds: Int64?

    /// Creates a promotion from its properties.
    public init(failed: RegionID, promoted: RegionID, epoch: UInt64, events: [FailoverEvent]) {
        self.failed = failed
        self.promoted = promoted
        self.epoch = epoch
        self.events = events
    }
}

extension Promotion {
    /// The queued writes and dead letters that the new acting primary had not received when it took over.
    public var pending: QueueSummary { events.compactMap(\.lead).last?.pending ?? .empty }
}

extension FailoverEvent {
    /// The details of a promotion or a switchover; nil for every other event.
    package var lead: (replaced: RegionID, epoch: UInt64, pending: QueueSummary)? {
        switch kind {
        case .promoted(let replaced, let epoch, let pending), .switchedOver(let replaced, let epoch, let pending):
            (replaced, epoch, pending)
        default: nil
        }
    }
}
