import Bytes

/// A number of entries, and their raw bytes.
struct Tally: Equatable {
    var entries: UInt64 = 0
    var bytes: UInt64 = 0

    mutating func add(_ size: Int) { (entries, bytes) = (entries + 1, bytes + UInt64(size)) }
}

/// Counts the most frequent byte strings of a stream in bounded memory, by lossy counting (Manku and Motwani).
///
/// When the table is full, the rarer half of its items is forgotten. An item that enters the table later may have been
/// among those, so its count is a lower bound, and ``Item/error`` says by how much it can be too low. An item is never
/// missing if it has more than 2 / `capacity` of all entries.
struct FrequentItems {
    struct Item {
        /// The first bytes of the string.
        var name: [UInt8]
        var isTruncated: Bool
        var tally = Tally()
        var error: UInt64
    }

    private static let nameBytesMax = 256

    private let capacity: Int
    /// The items by their hash; two strings with the same 64 bits count as one.
    private var items: [UInt64: Item] = [:]
    /// No forgotten item has occurred more often than this.
    private(set) var error: UInt64 = 0

    init(capacity: Int = 32_768) { self.capacity = capacity }

    mutating func add(_ name: Span<UInt8>, size: Int) {
        let hash = XXH3.hash64(name)
        if let index = items.index(forKey: hash) { return items.values[index].tally.add(size) }
        if items.count == capacity { forgetRarest() }
        let kept = name.extracting(first: Self.nameBytesMax).array
        items[hash] = Item(
            name: kept,
            isTruncated: kept.count < name.count,
            tally: Tally(entries: 1, bytes: UInt64(size)),
            error: error
        )
    }

    private mutating func forgetRarest() {
        error = items.values.map { $0.tally.entries + $0.error }.sorted()[capacity / 2]
        items = items.filter { $0.value.tally.entries + $0.value.error > error }
        items.reserveCapacity(capacity)
    }

    /// The most frequent items, in descending order.
    func top(_ count: Int) -> [Item] {
        let sorted = items.values.sorted {
            $0.tally == $1.tally
                ? $0.name.lexicographicallyPrecedes($1.name)
                : ($0.tally.entries, $0.tally.bytes) > ($1.tally.entries, $1.tally.bytes)
        }
        return Array(sorted.prefix(count))
    }
}
