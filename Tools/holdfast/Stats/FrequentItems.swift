import HoldfastBytes

/// A number of entries, and their raw bytes.
struct Tally: Equatable {
    var entries: UInt64 = 0
    var bytes: UInt64 = 0

    mutating func add(_ size: Int) { (entries, bytes) = (entries + 1, bytes + UInt64(size)) }
}

/// Counts the most frequent byte strings of a stream in bounded memory, by lossy counting (Manku and Motwani).
///
/// When the table is full, the less frequent half of its items is evicted. An item that enters the table later may have
/// been evicted before, so its count is a lower bound, and ``Item/error`` is the maximum undercount. An item that
/// accounts for more than 2 / `capacity` of all entries is never missing.
struct FrequentItems {
    struct Item {
        /// The counted string, truncated to `nameBytesMax` bytes.
        var name: [UInt8]
        var isTruncated: Bool
        var tally = Tally()
        var error: UInt64
    }

    /// The stored form of an ``Item``, whose name is in a shared buffer so that a new string needs no allocation.
    private struct Counter {
        var hash: UInt64
        /// The range of ``FrequentItems/names`` that holds the first bytes of the string.
        var name: Range<Int>
        var isTruncated: Bool
        var tally: Tally
        var error: UInt64
    }

    /// A hash table slot, whose `tag` is the low 32 bits of the hash so that most mismatches need not load a counter.
    private struct Slot {
        var tag: UInt32 = 0
        /// An index of ``FrequentItems/counters``, or -1 if the slot is free.
        var index: Int32 = -1
    }

    private static let nameBytesMax = 256

    private let capacity: Int
    private var counters: [Counter] = []
    private var names: [UInt8] = []
    /// A hash table with linear probing, which maps the hash of a string to its index in `counters`.
    ///
    /// Two strings with the same 64-bit hash count as one.
    private var slots: [Slot]
    /// A random odd factor that maps hashes to slots, so that no fixed set of keys causes long probes in every run.
    private let multiplier = UInt64.random(in: .min ... .max) | 1
    /// An upper bound on the count of any evicted item.
    private(set) var error: UInt64 = 0

    init(capacity: Int = 32_768) {
        self.capacity = capacity
        slots = Array(repeating: Slot(), count: 2 * capacity)
    }

    mutating func add(_ name: Span<UInt8>, size: Int) {
        let hash = XXH3.hash64(name)
        let index = Int(slots[slot(of: hash)].index)
        if index >= 0 { return counters[index].tally.add(size) }
        if counters.count == capacity { forgetRarest() }
        let start = names.count
        for offset in 0..<min(name.count, Self.nameBytesMax) { names.append(name[offset]) }
        insert(
            Counter(
                hash: hash,
                name: start..<names.count,
                isTruncated: name.count > Self.nameBytesMax,
                tally: Tally(entries: 1, bytes: UInt64(size)),
                error: error
            )
        )
    }

    /// The slot that has `hash`, or else the free slot where it belongs.
    private func slot(of hash: UInt64) -> Int {
        var slot = Int((hash &* multiplier).multipliedFullWidth(by: UInt64(slots.count)).high)
        let tag = UInt32(truncatingIfNeeded: hash)
        while slots[slot].index >= 0, slots[slot].tag != tag || counters[Int(slots[slot].index)].hash != hash {
            slot = slot + 1 < slots.count ? slot + 1 : 0
        }
        return slot
    }

    private mutating func insert(_ counter: Counter) {
        let free = slot(of: counter.hash)
        slots[free] = Slot(tag: UInt32(truncatingIfNeeded: counter.hash), index: Int32(counters.count))
        counters.append(counter)
    }

    private mutating func forgetRarest() {
        let (oldCounters, oldNames) = (counters, names)
        error = counters.map { $0.tally.entries + $0.error }.sorted()[capacity / 2]
        counters.removeAll(keepingCapacity: true)
        names.removeAll(keepingCapacity: true)
        slots = Array(repeating: Slot(), count: slots.count)
        for var counter in oldCounters where counter.tally.entries + counter.error > error {
            let start = names.count
            names += oldNames[counter.name]
            counter.name = start..<names.count
            insert(counter)
        }
    }

    /// The most frequent items, in descending order.
    func top(_ count: Int) -> [Item] {
        let sorted = counters.sorted {
            $0.tally == $1.tally
                ? names[$0.name].lexicographicallyPrecedes(names[$1.name])
                : ($0.tally.entries, $0.tally.bytes) > ($1.tally.entries, $1.tally.bytes)
        }
        return sorted.prefix(count).map {
            Item(name: Array(names[$0.name]), isTruncated: $0.isTruncated, tally: $0.tally, error: $0.error)
        }
    }
}
