import Holdfast

/// The expected state of one region's queue, in plain arrays.
struct ModelQueue {
    struct Entry {
        var position: UInt64
        var write: OutstandingWrite
    }

    var limits = QueueLimits.unlimited
    private(set) var next: UInt64 = 1
    private(set) var entries: [Entry] = []
    private(set) var dead: [Entry] = []
    /// Every write that the queue ever had.
    private var had: [WriteIdentity: OutstandingWrite] = [:]
    private(set) var accepted: UInt64 = 0
    private(set) var acknowledged: UInt64 = 0
    private(set) var drained: UInt64 = 0
    private(set) var retried: UInt64 = 0
    /// Entries that a limit dropped, and dead letters that were discarded.
    private(set) var (dropped, discarded): (UInt64, UInt64) = (0, 0)

    // MARK: Appends

    /// The write with an identity that is queued or a dead letter.
    func waiting(_ identity: WriteIdentity) -> Entry? {
        entries.first { $0.write.identity == identity } ?? dead.first { $0.write.identity == identity }
    }

    /// The first write of a call that differs from the one with the same identity, if the queue can tell.
    ///
    /// It can while that write is waiting, or is the first or last of a run of sequence numbers. The result has the index
    /// of the write, and the position of the waiting one.
    func conflict(_ writes: [OutstandingWrite]) -> (index: Int, position: UInt64?)? {
        for (index, write) in writes.enumerated() {
            guard let other = had[write.identity] else { continue }
            guard (write.kind, write.key, write.value) != (other.kind, other.key, other.value) else { continue }
            if let found = waiting(write.identity) { return (index, found.position) }
            let neighbours = [write.sequence &- 1, write.sequence &+ 1].map {
                WriteIdentity(origin: write.origin, incarnation: write.incarnation, sequence: $0)
            }
            if neighbours.contains(where: { had[$0] == nil }) { return (index, nil) }
        }
        return nil
    }

    /// Whether a call fits; otherwise it must be refused with `full`.
    func fits(_ writes: [OutstandingWrite]) -> Bool {
        guard let limit = limits.entriesMax else { return true }
        let new = writes.count { had[$0.identity] == nil }
        if new == 0 { return true }
        return limits.overflow == .dropOldest ? new <= Int(limit) : entries.count + new <= Int(limit)
    }

    /// Queues the new writes, and returns the indices of the others.
    mutating func append(_ writes: [OutstandingWrite]) -> [Int] {
        let first = next
        let duplicates = writes.indices.filter { index in
            guard had[writes[index].identity] == nil else { return true }
            had[writes[index].identity] = writes[index]
            entries.append(Entry(position: next, write: writes[index]))
            next += 1
            return false
        }
        accepted += next - first
        if next > first, let limit = limits.entriesMax, entries.count > Int(limit) {
            dropped += UInt64(entries.count) - limit
            entries.removeFirst(entries.count - Int(limit))
        }
        return duplicates
    }

    // MARK: Departures

    mutating func acknowledge(through position: UInt64) {
        let count = entries.prefix { $0.position <= position }.count
        entries.removeFirst(count)
        acknowledged += UInt64(count)
    }

    /// Removes the first entries, and returns them.
    mutating func drain(_ most: Int) -> [Entry] {
        let taken = Array(entries.prefix(most))
        entries.removeFirst(taken.count)
        drained += UInt64(taken.count)
        return taken
    }

    /// Makes the first entries dead letters, and returns their positions; nil if there are none.
    mutating func park(_ most: Int) -> ClosedRange<UInt64>? {
        let letters = Array(entries.prefix(most))
        guard let first = letters.first, let last = letters.last else { return nil }
        entries.removeFirst(letters.count)
        dead += letters
        return first.position...last.position
    }

    /// Queues dead letters again at new positions, or discards them.
    mutating func settle(_ positions: Set<UInt64>, queueing isRetry: Bool) {
        for letter in dead where positions.contains(letter.position) {
            guard isRetry else {
                discarded += 1
                continue
            }
            entries.append(Entry(position: next, write: letter.write))
            next += 1
            retried += 1
        }
        dead.removeAll { positions.contains($0.position) }
    }
}
