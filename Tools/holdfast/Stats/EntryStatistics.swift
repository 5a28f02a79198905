import HoldfastBytes
import HoldfastCore

/// Statistics over a stream of entries, computed in bounded memory.
struct EntryStatistics {
    struct Largest {
        var region: RegionID
        var position: UInt64
        var key: [UInt8]
        var bytes: Int
    }

    /// The upper bounds of the histogram buckets for sizes (bytes) and ages (milliseconds); the last is unbounded.
    static let sizeBounds: [Int] = (3...10).map { 1 << (2 * $0) }
    static let ageBounds: [Int64] = [1, 10, 60, 6 * 60, 24 * 60, 7 * 24 * 60].map { $0 * 60_000 }

    private(set) var total = Tally()
    private(set) var prefixes = FrequentItems()
    private(set) var keys = FrequentItems()
    private(set) var origins = FrequentItems()
    private(set) var puts = Tally()
    private(set) var deletes = Tally()
    private(set) var sizes = Array(repeating: Tally(), count: sizeBounds.count + 1)
    private(set) var ages = Array(repeating: Tally(), count: ageBounds.count + 1)
    /// The `largestCount` largest entries so far, in descending order of size.
    private(set) var largest: [Largest] = []

    private let now: Timestamp
    private let largestCount: Int
    private let prefixStart: Int

    /// Creates empty statistics; `prefixStart` is the length of `--key-prefix`, after which keys are grouped.
    init(now: Timestamp, largestCount: Int, prefixStart: Int) {
        (self.now, self.largestCount, self.prefixStart) = (now, largestCount, prefixStart)
    }

    mutating func add(_ entry: EntrySummary, key: Span<UInt8>, of region: RegionID) {
        let (size, age) = (entry.rawBytes, now.milliseconds(since: entry.enqueuedAt))
        let origin = entry.origin.rawValue
        total.add(size)
        keys.add(key, size: size)
        prefixes.add(key.extracting(first: prefixLength(key)), size: size)
        origins.add(origin.utf8.span, size: size)
        if entry.kind == .put { puts.add(size) } else { deletes.add(size) }
        sizes[Self.sizeBounds.firstIndex { size < $0 } ?? Self.sizeBounds.count].add(size)
        ages[Self.ageBounds.firstIndex { age < $0 } ?? Self.ageBounds.count].add(size)
        guard largest.count < largestCount || size > largest[largest.count - 1].bytes else { return }
        let place = largest.partitionPoint { $0.bytes < size }
        largest.insert(Largest(region: region, position: entry.position, key: key.array, bytes: size), at: place)
        if largest.count > largestCount { largest.removeLast() }
    }

    /// The length of the key's prefix, which ends after the first colon or slash, or else before the first digit.
    private func prefixLength(_ key: Span<UInt8>) -> Int {
        var digit: Int?
        for index in prefixStart..<key.count {
            let byte = key[index]
            if index > prefixStart, byte == UInt8(ascii: ":") || byte == UInt8(ascii: "/") { return index + 1 }
            if digit == nil, byte &- UInt8(ascii: "0") < 10 { digit = index }
        }
        return digit ?? key.count
    }
}
