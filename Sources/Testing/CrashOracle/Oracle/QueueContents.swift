public import HoldfastCore
internal import HoldfastStoreTools
private import ReplayFormat
private import ReplayStore

/// Everything that a store has for one region: the queue, the dead letters and the lost entries.
public struct QueueContents: Sendable, Hashable {
    /// A range of positions that left the queue without being received, from the records of lost entries.
    public struct Departure: Sendable, Hashable {
        /// Why the entries left the queue: `dropped`, `expired`, `removed`, `damaged`, `missing` or `discarded`.
        public var reason: String
        /// The range of queue positions that the record covers.
        public var positions: ClosedRange<UInt64>
        /// The number of entries in the range that this record accounts for.
        public var entries: UInt64

        /// Creates a departure.
        public init(reason: String, positions: ClosedRange<UInt64>, entries: UInt64) {
            self.reason = reason
            self.positions = positions
            self.entries = entries
        }

        /// Whether the entries were lost because of damage.
        var isDamage: Bool { reason == LostRow.Reason.damaged.name || reason == LostRow.Reason.missing.name }
    }

    /// The queue's statistics.
    public var statistics: QueueStatistics
    /// The entries that can be read, in order.
    public var entries: [QueueEntry]
    /// The dead letters, in the order of their positions.
    public var deadLetters: [DeadLetter]
    /// The records of the queue's lost entries.
    public var departures: [Departure]

    /// Creates the contents of one region from their parts.
    public init(
        statistics: QueueStatistics,
        entries: [QueueEntry],
        deadLetters: [DeadLetter],
        departures: [Departure]
    ) {
        self.statistics = statistics
        self.entries = entries
        self.deadLetters = deadLetters
        self.departures = departures
    }

    /// Reads the contents of each region from the store at `path`, as of its last commit.
    ///
    /// This process must have no other handle to the store. Entries in damaged blocks are left out.
    ///
    /// - Throws: `HoldfastError`, with `notFound` if there is no store, `alreadyOpen`, `damaged`,
    ///   `incomplete` or `ioFailed`.
    public static func read(storeAt path: String) throws(HoldfastError) -> [RegionID: QueueContents] {
        let reader = try StoreReader.open(path)
        let codec = reader.codec
        var all: [RegionID: QueueContents] = try reader.withSnapshot { (view) throws(HoldfastError) in
            var all: [RegionID: QueueContents] = [:]
            for (region, row) in try view.regionRows() {
                var contents = QueueContents(
                    statistics: QueueStatistics(region, row),
                    entries: [],
                    deadLetters: [],
                    departures: []
                )
                try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
                    guard let entries = try? block.verified(anywhere: true).entries(codec) else { return true }
                    contents.entries += entries.filter { $0.position >= row.headPosition }
                    return true
                }
                try view.deadLetters(of: region) { (letter) throws(HoldfastError) in
                    contents.deadLetters.append(letter)
                    return true
                }
                all[region] = contents
            }
            return all
        }
        do {
            try reader.ledger { item in
                guard case .success(let (place, row)) = item.row, let contents = all[place.region],
                    contents.statistics.queue == place.queue
                else { return true }
                all[place.region]?.departures.append(
                    Departure(reason: row.reason.name, positions: place.first...place.last, entries: row.entries)
                )
                return true
            }
        } catch let error as HoldfastError {
            throw error
        } catch {
            // This branch is unreachable, because the closure above does not throw and the reader throws only
            // `HoldfastError`.
            throw HoldfastError(code: .ioFailed, message: "The ledger could not be read: \(error).")
        }
        return all
    }
}
