public import RegionFailover
public import ReplayFormat

/// The result of an append to one region.
public struct AppendReceipt: Sendable, Hashable {
    /// The durability guarantee that an append has reached.
    public enum Durability: Sendable, Hashable {
        /// The writes are synced to disk, and survive a process crash, a system crash and a power loss.
        ///
        /// `transaction` is the number of the synced transaction that contains them, or of a later one.
        case synced(transaction: UInt64)
        /// A quorum of the replicated log's members has the writes on disk, and this replica has applied them.
        case applied
    }

    /// The region whose queue received the writes.
    public var region: RegionID
    /// The queue positions of the new entries, in the order in which the writes were passed; empty if all were
    /// duplicates.
    public var positions: Range<UInt64>
    /// The zero-based indices, among the writes passed to the append, of those that the queue had already accepted.
    ///
    /// These duplicates were not queued again.
    public var duplicates: [Int]
    /// The number of entries that were dropped from the head of the queue to make room.
    public var dropped: UInt64
    /// The durability guarantee for all writes of the call, including the duplicates.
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
    /// The position of the first queued write or, if none was queued, the position that the next write will get.
    public var first: UInt64 { positions.lowerBound }
    /// The position of the last queued write or, if none was queued, ``first`` minus one.
    public var through: UInt64 { positions.upperBound - 1 }
}

/// The result of an acknowledgement.
public struct AcknowledgeReceipt: Sendable, Hashable {
    /// The region that has received the entries.
    public var region: RegionID
    /// The number of entries that this acknowledgement removed; 0 if all of them had already left the queue.
    public var acknowledged: UInt64
    /// The number of the batch's entries that were dropped or found damaged before the acknowledgement.
    ///
    /// They do not count as received.
    public var goneBefore: UInt64
    /// The number of entries that are still queued.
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
    /// The drained entries, in queue order.
    ///
    /// They have already been removed from the queue.
    public var entries: [QueueEntry]
    /// The number of entries that are still queued.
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
    /// The region that the queue holds writes for.
    public var region: RegionID
    /// The queue's number, which the store never reuses.
    public var queue: UInt32
    /// The cursor: the position of the first queued entry, or ``nextPosition`` when the queue is empty.
    public var headPosition: UInt64
    /// The position that the next entry gets.
    public var nextPosition: UInt64
    /// The number of entries in the queue.
    public var entries: UInt64
    /// The uncompressed size of the queued entries' keys, values and clocks, in bytes.
    public var rawBytes: UInt64
    /// The stored size of the queued entries after compression, in bytes.
    public var storedBytes: UInt64
    /// When the oldest queued entry was appended; nil when the queue is empty.
    public var oldestEnqueuedAt: Timestamp?
    /// The total number of entries ever queued, in which a retried dead letter counts only once.
    public var accepted: UInt64
    /// The total number of entries that were delivered to the region and acknowledged.
    public var acknowledged: UInt64
    /// The total number of entries that were drained.
    public var drained: UInt64
    /// The total number of entries that were dropped to make room, expired, or were discarded as dead letters.
    public var dropped: UInt64
    /// The current number of dead letters.
    public var dead: UInt64
    /// The total number of entries that were found damaged or missing.
    public var lost: UInt64
    /// The total number of dead letters that were requeued, each at a new position.
    public var retried: UInt64
    /// The number of times that the region has rejected the entry at the head of the queue.
    public var attempts: UInt32
    /// Whether the region needs a resync, because replay alone cannot bring it up to date.
    public var needsResync: Bool
    /// Whether replay to the region is paused.
    public var isPaused: Bool
    /// The reason of the pause; empty when none was given.
    public var pauseReason: String
    /// The time at which the replay service resumes the queue; nil if the pause is indefinite.
    public var pausedUntil: Timestamp?
    /// The limits of the queue.
    public var limits: QueueLimits
    /// The size that counts against the limits on bytes: the raw one in a replica, and otherwise the stored one.
    package var bytesAgainstLimit: UInt64 { isOfReplica ? rawBytes : storedBytes }
    private let isOfReplica: Bool

    package init(_ region: RegionID, _ row: RegionRow, isOfReplica: Bool = false) {
        self.region = region
        self.isOfReplica = isOfReplica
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

    /// Returns how full the queue is, as the highest fraction used of its entry, byte and age limits.
    ///
    /// A value of 1 means that a limit has been reached. The result is nil if the queue has no limits.
    public func limitUse(at now: Timestamp) -> Double? {
        var uses: [Double] = []
        if let most = limits.entriesMax { uses.append(most > 0 ? Double(entries) / Double(most) : 1) }
        if let most = limits.bytesMax { uses.append(most > 0 ? Double(bytesAgainstLimit) / Double(most) : 1) }
        if let most = limits.ageMaxMilliseconds {
            uses.append(most > 0 ? Double(oldestMilliseconds(at: now)) / Double(most) : 1)
        }
        return uses.max()
    }
}

extension TotalLimits {
    /// Returns how full `queues` are together, as the higher fraction used of the total entry and byte limits; nil if
    /// neither is set.
    package func use(of queues: [QueueStatistics]) -> Double? {
        func use(_ most: UInt64?, _ value: (QueueStatistics) -> UInt64) -> Double? {
            guard let most else { return nil }
            let sum = queues.reduce(0.0) { $0 + Double(value($1)) }
            return most > 0 ? sum / Double(most) : 1
        }
        return [use(entriesMax, \.entries), use(bytesMax, \.bytesAgainstLimit)].compactMap { $0 }.max()
    }

    /// Returns how close these limits are to rejecting or dropping some region's writes, which they do at 1.
    ///
    /// This can be far above ``use(of:)``, because a queue cannot use the shares that are reserved for other regions.
    package func pressure(on queues: [QueueStatistics]) -> Double? {
        guard let total = use(of: queues) else { return nil }
        let limits = Dictionary(queues.map { ($0.region, $0.limits) }) { first, _ in first }
        func fullest(_ most: UInt64?, _ value: (QueueStatistics) -> UInt64) -> Double {
            guard let most else { return 0 }
            let shares = TotalShares(of: most, limits)
            let uses = Dictionary(queues.map { ($0.region, value($0)) }) { first, _ in first }
            return uses.map { min(1, Double($0.value) / Double(max(1, shares.allowance(of: $0.key, usage: uses)))) }
                .max() ?? 0
        }
        return max(total, fullest(entriesMax, \.entries), fullest(bytesMax, \.bytesAgainstLimit))
    }
}
