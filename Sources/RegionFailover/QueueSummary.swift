/// The state of one region's queue, read in the same transaction as the machine's decision.
public struct QueueSummary: Sendable, Hashable {
    /// An empty queue, neither paused nor in need of a resync.
    public static let empty = Self()

    /// How many writes the region has not received.
    public var entries: UInt64
    /// The total uncompressed payload size of the queued writes, in bytes.
    public var bytes: UInt64
    /// The age of the oldest queued write when the summary was read, in milliseconds; 0 if the queue is empty.
    public var oldestMilliseconds: Int64
    /// The number of dead letters: writes that were set aside because the region refused them repeatedly.
    public var dead: UInt64
    /// Whether writes for the region are missing, so that replay alone cannot bring it up to date.
    ///
    /// They were dropped or damaged, or the store was restored from a backup that lacks them.
    public var needsResync: Bool
    /// Whether replay to the region is paused.
    public var isPaused: Bool
    /// Whether the region's database differs from the write-ahead log, so that it cannot become the primary at all.
    package private(set) var isDiverged = false
    /// Whether the region's rows differ from those of a majority, so that it is promoted only as a last resort.
    package private(set) var isOutvoted = false
    /// Whether the region's database has repeatedly failed to apply the next entry of the write-ahead log.
    package var isStuck = false

    /// Creates a summary from its properties.
    public init(
        entries: UInt64 = 0,
        bytes: UInt64 = 0,
        oldestMilliseconds: Int64 = 0,
        dead: UInt64 = 0,
        needsResync: Bool = false,
        isPaused: Bool = false
    ) {
        self.entries = entries
        self.bytes = bytes
        self.oldestMilliseconds = oldestMilliseconds
        self.dead = dead
        self.needsResync = needsResync
        self.isPaused = isPaused
    }

    /// The summary with ``isDiverged`` set if the region needs a resync in a deployment with a write-ahead log.
    package func inDeployment(withWAL hasWAL: Bool, isOutvoted: Bool = false) -> Self {
        var summary = self
        summary.isDiverged = hasWAL && needsResync
        summary.isOutvoted = isOutvoted
        return summary
    }
}
