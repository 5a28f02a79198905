internal import RegionFailover
package import ReplayFormat

/// The writer thread's copy of one region's queue: its row, and the identities that it has accepted.
///
/// It includes the changes of the running transaction.
package final class QueueState {
    let region: RegionID
    /// The key of its row.
    let key: [UInt8]
    /// The table with the identities that the queue has accepted.
    let seenTable: Table
    package var row: RegionRow
    /// The identities of each origin that has appended since the store was opened.
    private(set) var seen: [SeenState] = []
    private var seenByOrigin: [RegionID: SeenState] = [:]
    /// The identities that were asked for last, since the next call usually has the same origin.
    private var lastSeen: SeenState?
    lazy var counters = QueueCounters(region)
    /// The index of the queue's version in ``QueueSignal``; nil until its first change.
    var signalPlace: Int?
    /// A cache of the decoded head block, which successive small acknowledgements would otherwise decode repeatedly.
    var headEntries: HeadEntries?
    /// The small blocks since the last checkpoint, which the next one merges.
    var smallBlocks = SmallBlocks()
    /// The last checkpoint whose data file was found to have no block beyond the queue's end; 0 for none.
    var endCheckpoint: UInt64 = 0
    /// The index of undelivered writes, which is built on demand to compare duplicates with their originals.
    lazy var waiting = WaitingWrites()
    /// The origin of the writes that the store numbers for this queue; nil until the first of them.
    var ownOrigin: RegionID?
    /// The lowest sequence for these writes since the store was opened; nil until the first of them.
    var numbersFrom: UInt64?

    /// Whether this queue was removed; the region may have a new one.
    var isRemoved = false

    // MARK: The running transaction

    /// Single writes that are not in a frame yet; none are left when the transaction commits.
    var singles = Singles()
    /// Whether the transaction uses the queue.
    var isTouched = false
    /// Whether the queue's row or its settings changed.
    var isChanged = false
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

    /// The identities of an origin; nil if it has not appended since the store was opened.
    func seen(of origin: RegionID) -> SeenState? {
        if lastSeen?.origin != origin { lastSeen = seenByOrigin[origin] }
        return lastSeen
    }

    /// Keeps the identities of an origin that were read from the rows.
    func load(_ ranges: SeenRanges, of origin: RegionID) -> SeenState {
        let state = SeenState(origin, ranges)
        var all = exchange(&seen, with: [])
        all.append(state)
        seen = all
        seenByOrigin[origin] = state
        return state
    }

    func beginTransaction() {
        (isTouched, isChanged, hasNewDepartures) = (false, false, false)
        tally = StoreMetrics.Tally()
    }
}

/// The sizes and times of a block's entries, which are needed to move the head.
struct HeadEntries {
    let firstPosition: UInt64
    let rawBytes: [Int]
    let enqueuedAt: [Timestamp]
    let columns: FrameEntries

    init(firstPosition: UInt64, _ entries: FrameEntries) {
        (self.firstPosition, columns) = (firstPosition, entries)
        rawBytes = (0..<entries.count).map(entries.rawBytes)
        enqueuedAt = (0..<entries.count).map(entries.enqueuedAt)
    }
}

/// The identities that a queue has accepted from one origin, changed in place.
final class SeenState {
    let origin: RegionID
    var ranges: SeenRanges
    /// The highest incarnation for which a call consisting only of duplicates has been logged; nil for none.
    private var reportedIncarnation: UInt64?
    /// The key of the range that was stored last, since most transactions extend the same range.
    private var lastKey: (number: SeenRanges.Number, bytes: [UInt8])?

    init(_ origin: RegionID, _ ranges: SeenRanges) {
        self.origin = origin
        self.ranges = ranges
    }

    /// The key in the table `seen` of the range that begins at `number`.
    func key(of number: SeenRanges.Number) -> [UInt8] {
        if let lastKey, lastKey.number == number { return lastKey.bytes }
        let bytes = Key.seenRange(origin, incarnation: number.incarnation, first: number.sequence)
        lastKey = (number, bytes)
        return bytes
    }

    /// Whether to log a call that consisted only of duplicates; true once per incarnation, because retries are normal.
    func mustReport(_ identity: WriteIdentity) -> Bool {
        guard reportedIncarnation.map({ $0 < identity.incarnation }) ?? true else { return false }
        reportedIncarnation = identity.incarnation
        return true
    }
}

/// Writes from calls with one write each, which share a frame.
struct Singles {
    private(set) var writes: [OutstandingWrite] = []
    private(set) var enqueuedAt: [Timestamp] = []
    /// An upper bound on the bytes that their block takes; 0 without writes.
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
        bytes = 0
    }
}
