private import ReplayStore

/// A set of queue positions, stored as ranges.
struct PositionSet {
    /// The ranges in ascending order; no two of them touch or overlap.
    private(set) var ranges: [ClosedRange<UInt64>] = []

    init(_ ranges: [ClosedRange<UInt64>] = []) {
        for range in ranges.sorted(by: { $0.lowerBound < $1.lowerBound }) { append(range) }
    }

    var count: UInt64 { ranges.reduce(0) { $0 + $1.length } }

    /// Adds a range that does not begin before any of the others.
    mutating func append(_ range: ClosedRange<UInt64>) {
        guard let last = ranges.last, range.lowerBound <= last.upperBound + 1 else { return ranges.append(range) }
        ranges[ranges.count - 1] = last.lowerBound...max(last.upperBound, range.upperBound)
    }

    func overlaps(_ range: ClosedRange<UInt64>) -> Bool {
        let index = ranges.partitionPoint { $0.upperBound >= range.lowerBound }
        return index < ranges.count && ranges[index].overlaps(range)
    }

    func contains(_ position: UInt64) -> Bool { overlaps(position...position) }

    func union(_ other: Self) -> Self { Self(ranges + other.ranges) }

    func subtracting(_ other: Self) -> Self {
        Self(ranges.flatMap(QueueGaps(row: nil, noted: other.ranges).unrecorded))
    }
}

extension ClosedRange<UInt64> {
    /// The number of positions, which can exceed the range of `count`.
    var length: UInt64 { upperBound - lowerBound + 1 }

    /// Whether a queue can have assigned these positions: they start at 1, and a next one must exist.
    var arePositions: Bool { lowerBound > 0 && upperBound < .max - 1 }
}
