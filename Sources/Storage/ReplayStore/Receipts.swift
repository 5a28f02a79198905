public import RegionFailover
public import ReplayFormat

/// The result of an append to one region.
public struct AppendReceipt: Sendable, Hashable {
    /// How safe the writes are.
    public enum Durability: Sendable, Hashable {
        /// They survive a crash of the process, of the system and a loss of power.
        ///
        /// `transaction` is the number of the synced transaction that holds them, or of one after it.
        case synced(transaction: UInt64)
        /// Most members of the replicated log have the writes on disk, and this replica has applied them.
        case applied
    }

    /// The region whose queue took the writes.
    public var region: RegionID
    /// The positions of the writes that were queued, in the order of the call; empty when all were duplicates.
    public var positions: Range<UInt64>
    /// The writes of the call that had been accepted before, by index from 0.
    ///
    /// They were not queued again.
    public var duplicates: [Int]
    /// Entries that were dropped from the head of the queue to make room.
    public var dropped: UInt64
    /// How safe the writes are, including the duplicates.
    public var durability: Durability
    /// The events that the append caused.
    public var events: [FailoverEvent]

    package init(
        region: RegionID,
        positions: Range<UInt64>,
        duplicates: [Int],
        dropped: UInt64,
        durability: Durability,
        events: [FailoverEvent]
    ) {
        self.region = region
        self.positions = positions
        self.duplicates = duplicates
        self.dropped = dropped
        self.durability = durability
        self.events = events
    }

    /// How many writes were queued.
    public var accepted: Int { positions.count }
    /// The first position; when no write was queued, the position that the next write gets.
    public var first: UInt64 { positions.lowerBound }
    /// The last position; when no write was queued, the one before ``first``.
    public var through: UInt64 { positions.upperBound - 1 }
}

/// The result of an acknowledgement.
public struct AcknowledgeReceipt: Sendable, Hashable {
    /// The region that has received the entries.
    public var region: RegionID
    /// Entries that this acknowledgement removed from the queue; 0 when all had left before.
    public var acknowledged: UInt64
    /// Entries of the batch that were dropped or found damaged before the acknowledgement, and so do not count as
    /// received.
    public var goneBefore: UInt64
    /// Entries that are still queued.
    public var remaining: UInt64
    /// The events that the acknowledgement caused: one `replayed` when the queue became empty.
    public var events: [FailoverEvent]

    package init(
        region: RegionID,
        acknowledged: UInt64,
        goneBefore: UInt64,
        remaining: UInt64,
        events: [FailoverEvent]
    ) {
        self.region = region
        self.acknowledged = acknowledged
        self.goneBefore = goneBefore
        self.remaining = remaining
        self.events = events
    }
}

/// The entries that a drain removed from a queue.
public struct DrainReceipt: Sendable, Hashable {
    /// The entries, in order.
    ///
    /// They have left the queue.
    public var entries: [QueueEntry]
    /// Entries that are still queued.
    public var remaining: UInt64
    /// The events that the drain caused: one `replayed` unless the queue was empty.
    public var events: [FailoverEvent]

    package init(entries: [QueueEntry], remaining: UInt64, events: [FailoverEvent]) {
        self.entries = entries
        self.remaining = remaining
        self.events = events
    }
}

/// The statistics of one region's queue at one moment.
public struct QueueStatistics: Sendable, Hashable {
    /// The region that has not received the entries.
    public var region: RegionID
    /// The queue's number, which no other queue ever gets.
    public var queue: UInt32
    /// The cursor: the position of the first queued entry, or ``nextPosition`` when the queue is empty.
    public var headPosition: UInt64
    /// The position that the next entry gets.
    public var nextPosition: UInt64
    /// Entries that are queued.
    public var entries: UInt64
    /// Bytes of the queued entries' keys, values and clocks.
    public var rawBytes: UInt64
    /// Bytes that the queued entries take as stored, after compression.
    public var storedBytes: UInt64
    /// When the oldest queued entry was appended; nil when the queue is empty.
    public var oldestEnqueuedAt: Timestamp?
    /// Entries that were ever queued; a dead letter that was queued again counts once.
    public var accepted: UInt64
    /// Entries that the region received and that were acknowledged.
    public var acknowledged: UInt64
    /// Entries that were drained.
    public var drained: UInt64
    /// Entries that were dropped: to make room, because of their age, or as discarded dead letters.
    public var dropped: UInt64
    /// Entries that are dead letters now.
    public var dead: UInt64
    /// Entries that were found damaged or missing.
    public var lost: UInt64
    /// Dead letters that were queued again, each at a new position.
    public var retried: UInt64
    /// How often the region refused the entry at the cursor.
    public var attempts: UInt32
    /// Whether the region needs a resync, because replay alone cannot bring it up to date.
    public var needsResync: Bool
    /// Whether replay to the region is paused.
    public var isPaused: Bool
    /// The reason of the pause; empty when none was given.
    public var pauseReason: String
    /// When the replay service ends the pause; nil for a pause without an end.
    public var pausedUntil: Timestamp?
    /// The limits of the queue.
    public var limits: QueueLimits

    package init(_ region: RegionID, _ row: RegionRow) {
        self.region = region
        queue = row.number
        headPosition = row.headPosition
        nextPosition = row.nextPosition
        entries = row.entries
        rawBytes = row.rawBytes
        storedBytes = row.storedBytes
        oldestEnqueuedAt = row.entries > 0 ? row.oldestEnqueuedAt : nil
        accepted = row.counters.accepted
        acknowledged = row.counters.acknowledged
        drained = row.counters.drained
        dropped = row.counters.dropped
        dead = row.counters.dead
        lost = row.counters.lost
        retried = row.counters.retried
        attempts = row.attempts
        needsResync = row.needsResync
        isPaused = row.isPaused
        pauseReason = row.pauseReason
        pausedUntil = row.pausedUntil
        limits = row.limits
    }
}

extension QueueStatistics {
    /// How long the oldest entry has waited, in milliseconds; 0 when the queue is empty.
    public func oldestMilliseconds(at now: Timestamp) -> Int64 {
        oldestEnqueuedAt.map { max(0, now.milliseconds(since: $0)) } ?? 0
    }

    /// How full the queue is by its own limits: 1 when the nearest limit is reached; nil without limits.
    public func limitUse(at now: Timestamp) -> Double? {
        var uses: [Double] = []
        if let most = limits.entriesMax { uses.append(most > 0 ? Double(entries) / Double(most) : 1) }
        if let most = limits.bytesMax { uses.append(most > 0 ? Double(storedBytes) / Double(most) : 1) }
        if let most = limits.ageMaxMilliseconds {
            uses.append(most > 0 ? Double(oldestMilliseconds(at: now)) / Double(most) : 1)
        }
        return uses.max()
    }
}

extension TotalLimits {
    /// How full the queues are by the total limits: 1 when the nearest limit is reached; nil without limits.
    package func use(of queues: [QueueStatistics]) -> Double? {
        func use(_ most: UInt64?, _ value: (QueueStatistics) -> UInt64) -> Double? {
            guard let most else { return nil }
            let sum = queues.reduce(0.0) { $0 + Double(value($1)) }
            return most > 0 ? sum / Double(most) : 1
        }
        return [use(entriesMax, \.entries), use(bytesMax, \.storedBytes)].compactMap { $0 }.max()
    }
}
