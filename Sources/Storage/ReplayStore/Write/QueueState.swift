internal import RegionFailover
package import ReplayFormat

/// The writer thread's copy of one region's queue: its row, and the identities that it has accepted.
///
/// It includes the changes of the running transaction.
package final class QueueState {
    let region: RegionID
    /// The key of the queue's row in the table `regions`.
    let key: [UInt8]
    /// The table with the identities that the queue has accepted.
    let seenTable: Table
    package var row: RegionRow
    /// The deduplication state of each origin that has appended to this queue since the store was opened.
    private(set) var seen: [DeduplicationState] = []
    private var seenByOrigin: [RegionID: DeduplicationState] = [:]
    /// The most recently used element of `seen`, cached because the next append usually has the same origin.
    private var lastSeen: DeduplicationState?
    /// Nil until a transaction has changed the queue.
    var counters: QueueCounters?
    /// The index of the queue's version in ``QueueSignal``; nil until its first change.
    var signalIndex: Int?
    /// A cache of the decoded head block, which successive small acknowledgements would otherwise decode repeatedly.
    var headEntries: HeadEntries?
    /// The small blocks that were appended since the last checkpoint, which are merged before the next checkpoint.
    var smallBlocks = SmallBlocks()
    /// The number of the last checkpoint at which the data file was verified to have no block key beyond the end of
    /// this queue; 0 for none.
    ///
    /// It limits that check to one per checkpoint.
    var lastKeyVerifiedAt: UInt64 = 0
    /// The index of undelivered writes, which is built on demand to compare duplicates with their originals.
    lazy var undelivered = UndeliveredWrites()
    /// The origin in the identities that the store itself assigns for this queue; nil until it first assigns one.
    var ownOrigin: RegionID?
    /// The lower bound for the sequence numbers that the store assigns under `ownOrigin`; nil until it first assigns
    /// one after being opened.
    var ownSequenceMin: UInt64?
    /// The origin of the last committed writes whose first queue was this one, and what it was derived from.
    var committedOrigin: (queues: [UInt32], nonce: UInt64?, origin: RegionID)?

    var requeues = RequeueTrim()
    /// The row of the region's deliveries; nil until it is first needed.
    var deliveries: DeliveryRecord?

    /// Whether this queue was removed; the region may have a new one.
    var isRemoved = false

    // MARK: The running transaction

    /// Writes from single-write appends that are buffered to share a frame, and are stored before the commit.
    var singles = SingleWriteBuffer()
    /// Whether the transaction uses the queue.
    var isTouched = false
    /// Whether the queue's row or its settings changed.
    var isDirty = false
    /// Whether the queue's ``DepartureLog`` has changed.
    var hasNewDepartures = false
    /// The changes to the queue, for the metrics.
    var tally = StoreMetrics.Tally()

    init(_ region: RegionID, _ row: RegionRow) {
        self.region = region
        key = Key.region(region)
        seenTable = .seen(row.number)
        self.row = row
    }

    /// Returns the cached deduplication state of `origin`; nil if it has not been loaded yet.
    func seen(of origin: RegionID) -> DeduplicationState? {
        if lastSeen?.origin != origin { lastSeen = seenByOrigin[origin] }
        return lastSeen
    }

    /// Caches the deduplication state of `origin`, which the caller has read from the table `seen`, and returns it.
    func load(_ ranges: SeenRanges, of origin: RegionID) -> DeduplicationState {
        let state = DeduplicationState(origin, ranges)
        var all = exchange(&seen, with: [])
        all.append(state)
        seen = all
        seenByOrigin[origin] = state
        return state
    }

    /// Clears every cache of a decoded block, which is necessary whenever stored blocks are replaced.
    ///
    /// The identity index stays valid after a merge, because it refers only to positions.
    func forgetDecodedBlocks() {
        headEntries = nil
        undelivered.last = nil
    }

    func beginTransaction() {
        isTouched = false
        isDirty = false
        hasNewDepartures = false
        tally = StoreMetrics.Tally()
    }
}

/// The decoded sizes and enqueue times of the entries in a queue's first block, for removing only part of that block.
struct HeadEntries {
    let firstPosition: UInt64
    let rawBytes: [Int]
    let enqueuedAt: [Timestamp]
    let columns: FrameEntries

    init(firstPosition: UInt64, _ entries: FrameEntries) {
        self.firstPosition = firstPosition
        columns = entries
        rawBytes = (0..<entries.count).map(entries.rawBytes)
        enqueuedAt = (0..<entries.count).map(entries.enqueuedAt)
    }
}

/// The deduplication state of one origin in one queue, held in a class so that it can be updated in place.
final class DeduplicationState {
    let origin: RegionID
    var ranges: SeenRanges
    /// Whether a caller numbers the origin's writes, and so may use a number again by mistake.
    let needsFingerprints: Bool
    /// The highest incarnation for which a call consisting only of duplicates has been logged; nil for none.
    private var reportedIncarnation: UInt64?
    /// The encoded key of the last stored sequence range, cached because most transactions extend the same range.
    private var lastKey: (number: SeenRanges.Number, bytes: [UInt8])?

    init(_ origin: RegionID, _ ranges: SeenRanges) {
        self.origin = origin
        self.ranges = ranges
        needsFingerprints = AssignedOrigin(of: origin) == nil
    }

    /// The key in the table `seen` of the range that begins at `number`.
    func key(of number: SeenRanges.Number) -> [UInt8] {
        if let lastKey, lastKey.number == number { return lastKey.bytes }
        let bytes = Key.seenRange(origin, incarnation: number.incarnation, first: number.sequence)
        lastKey = (number, bytes)
        return bytes
    }

    /// Whether to log a call that consisted only of duplicates; true once per incarnation, because retries are normal.
    func shouldLogDuplicate(_ identity: WriteIdentity) -> Bool {
        guard reportedIncarnation.map({ $0 < identity.incarnation }) ?? true else { return false }
        reportedIncarnation = identity.incarnation
        return true
    }
}

/// A buffer that collects the writes of single-write appends, so that they can be encoded as one frame.
struct SingleWriteBuffer {
    private(set) var writes: [OutstandingWrite] = []
    private(set) var enqueuedAt: [Timestamp] = []
    var continuations = Continuations()
    /// An upper bound on the stored size in bytes of the block for these writes; 0 if the buffer is empty.
    private(set) var bytes = 0

    var count: Int { writes.count }

    /// Whether another write with `rawBytes` fits into the same frame.
    func hasRoom(for rawBytes: Int) -> Bool {
        writes.isEmpty
            || writes.count < FrameContent.entriesMax
                && bytes + PreparedFrame.contentBytesMax(rawBytes) <= FrameContent.bytesTarget
    }

    mutating func add(_ write: consuming OutstandingWrite, enqueuedAt time: Timestamp) {
        if writes.isEmpty { bytes = PreparedFrame.blockOverhead(FrameContent.entriesMax) }
        bytes += PreparedFrame.contentBytesMax(write.rawBytes)
        writes.append(write)
        enqueuedAt.append(time)
    }

    /// Removes and returns the only write.
    mutating func takeOnly() -> FrameContent.Entry {
        bytes = 0
        return FrameContent.Entry(write: writes.removeLast(), enqueuedAt: enqueuedAt.removeLast())
    }

    /// Removes all writes, and keeps the memory for the next ones.
    mutating func removeAll() {
        writes.removeAll(keepingCapacity: true)
        enqueuedAt.removeAll(keepingCapacity: true)
        continuations = Continuations()
        bytes = 0
    }
}
