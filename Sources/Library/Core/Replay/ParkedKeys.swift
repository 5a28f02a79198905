private import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The keys of a queue's dead letters, by which a replay finds the entries that would overtake one.
///
/// It holds only hashes. A collision parks a write needlessly or refuses a retry, and so cannot reorder writes.
struct ParkedKeys: Sendable {
    /// The position of the first dead letter of each key.
    private var positions: [UInt64: UInt64] = [:]
    /// The position of the last dead letter with a key.
    private(set) var lastPosition: UInt64 = 0
    /// The queue's row as of these keys; only its counters of dead letters are kept up to date.
    private var row: RegionRow
    private var hasParkingRules = true

    /// Reads the keys, or returns `known` if the dead letters have not changed.
    init(_ view: borrowing StoreView, of region: RegionID, known: Self?) throws(HoldfastError) {
        guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
        if let known, known.hasSameRemovals(as: row), known.row.counters.dead == row.counters.dead {
            self = known
        } else {
            self.row = row
            try view.deadLetters(of: region) { (letter) throws(HoldfastError) in
                if !letter.isLateWrite { insert(letter.write.key, at: letter.position) }
                return true
            }
        }
        hasParkingRules = try view.commandVersion() >= FailoverCommand.parkingVersion
    }

    /// Whether no dead letter was retried or discarded between the reading of these keys and that of `other`.
    func hasSameRemovals(as other: RegionRow) -> Bool {
        (row.number, row.counters.retried, row.counters.dropped)
            == (other.number, other.counters.retried, other.counters.dropped)
    }

    /// Adds the entries that the replay has parked, which saves reading all dead letters again.
    mutating func add(_ entries: some Collection<QueueEntry>) {
        for entry in entries { insert(entry.write.key, at: entry.position) }
        row.counters.dead &+= UInt64(entries.count)
    }

    private mutating func insert(_ key: [UInt8], at position: UInt64) {
        guard !key.isEmpty else { return }
        let hash = XXH3.hash64(key.span)
        positions[hash] = min(position, positions[hash] ?? .max)
        lastPosition = max(lastPosition, position)
    }

    /// The positions of the entries that are behind a dead letter of their key.
    func followers(in entries: QueueEntries) -> Set<UInt64> {
        var found: Set<UInt64> = []
        entries.forEachPayload { position, key, _ in
            if positions[XXH3.hash64(key)] ?? .max < position { found.insert(position) }
        }
        return found
    }

    /// The value of ``DeliveryReport/heldBackAt`` for these batches.
    func generation(unlessOvertakenBy batches: [QueueEntries]) -> UInt64? {
        guard batches.allSatisfy({ followers(in: $0).isEmpty }) else { return nil }
        return hasParkingRules ? row.deadLetterGeneration : row.parkedTotal
    }
}
