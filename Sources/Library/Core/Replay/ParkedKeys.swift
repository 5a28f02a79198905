private import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The keys of a queue's dead letters, by which a replay finds the entries that would overtake one.
///
/// It holds only hashes. A collision parks a write needlessly or refuses a retry, and so cannot reorder writes.
struct ParkedKeys: Sendable {
    /// For each key, the position of its first dead letter, and the lowest one that any of them has had.
    private var letters: [UInt64: (position: UInt64, original: UInt64)] = [:]
    /// Every retry makes the replay read the keys again, so this covers all retried entries.
    private var ages: QueueAges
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
            ages = try QueueAges(view, queue: row.number)
            try view.deadLetters(of: region) { (letter) throws(HoldfastError) in
                if !letter.isLateWrite { insert(letter.entry) }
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
        for entry in entries { insert(entry) }
        row.counters.dead &+= UInt64(entries.count)
    }

    private mutating func insert(_ letter: QueueEntry) {
        let key = letter.write.key
        guard !key.isEmpty else { return }
        let hash = XXH3.hash64(key.span)
        let known = letters[hash] ?? (.max, .max)
        letters[hash] = (min(known.position, letter.position), min(known.original, originalPosition(of: letter) ?? 0))
        lastPosition = max(lastPosition, letter.position)
    }

    /// The position that a write had before any retry; nil if that is unknown, or was in another queue.
    private func originalPosition(of entry: QueueEntry) -> UInt64? {
        ages.age(of: entry).place.flatMap { $0.store == nil && $0.queue == row.number ? $0.position : nil }
    }

    /// The positions of the entries that are behind a dead letter of their key.
    func followers(in entries: QueueEntries) -> Set<UInt64> {
        var found: Set<UInt64> = []
        entries.forEachPayload { position, key, _ in
            if letters[XXH3.hash64(key)]?.position ?? .max < position { found.insert(position) }
        }
        return found
    }

    /// The position of the last entry that overtakes a dead letter; nil if none does.
    ///
    /// A retried write follows the remaining dead letters of its key, but does not overtake those that were behind it.
    func lastOvertaking(in entries: QueueEntries) -> UInt64? {
        let followers = followers(in: entries)
        guard !followers.isEmpty else { return nil }
        return entries.last { entry in
            let key = entry.write.key
            guard followers.contains(entry.position), let letter = letters[XXH3.hash64(key.span)] else { return false }
            return originalPosition(of: entry) ?? .max >= letter.original
        }?.position
    }

    /// The value of ``DeliveryReport/heldBackAt`` for these batches.
    func generation(unlessOvertakenBy batches: [QueueEntries]) -> UInt64? {
        guard batches.allSatisfy({ lastOvertaking(in: $0) == nil }) else { return nil }
        return hasParkingRules ? row.deadLetterGeneration : row.parkedTotal
    }
}
