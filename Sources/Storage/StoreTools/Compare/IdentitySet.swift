package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// Consecutive sequences of one origin and incarnation.
package typealias IdentityRange = SeenRow.Range

extension IdentityRange {
    package init(_ identity: WriteIdentity) {
        self.init(identity.origin, identity.incarnation, identity.sequence...identity.sequence)
    }

    /// The number of sequences minus one; the count of the full range would overflow `UInt64`.
    package var countLessOne: UInt64 { last - first }

    /// Extends the range by `identity` if that directly follows the range's end; returns whether the range grew.
    mutating func extend(by identity: WriteIdentity) -> Bool {
        guard origin == identity.origin, incarnation == identity.incarnation, last < .max, last + 1 == identity.sequence
        else { return false }
        last = identity.sequence
        return true
    }

    func subtracting(_ others: IdentitySet) -> [Self] {
        var parts: [Self] = []
        var next: UInt64? = first
        for other in others.overlapping(self) {
            guard let start = next else { break }
            if other.lowerBound > start { parts.append(with(start, other.lowerBound - 1)) }
            next = other.upperBound < last ? max(start, other.upperBound + 1) : nil
        }
        if let next { parts.append(with(next, last)) }
        return parts
    }

    func with(_ first: UInt64, _ last: UInt64) -> Self { Self(origin, incarnation, first...last) }
}

/// A set of identities, stored as ranges of sequences for each origin and incarnation.
package struct IdentitySet: Sendable {
    private struct Life: Hashable {
        var origin: RegionID
        var incarnation: UInt64
    }

    private var ranges: [Life: [ClosedRange<UInt64>]] = [:]
    /// The floor of each origin: identities up to and including it may have been evicted from the set.
    private var floors: [RegionID: SeenRanges.Number] = [:]

    /// The number of ranges in one incarnation that triggers a merge, which limits the memory for unsorted input.
    private var mergeThreshold = 4 * StoreLimits.seenRangesMax

    package init(_ all: some Sequence<IdentityRange> = []) {
        for range in all { insert(range) }
        normalize()
    }

    /// Adds a range of identities; ranges may come in any order, but call ``normalize()`` before querying the set.
    package mutating func insert(_ range: IdentityRange) {
        let life = Life(origin: range.origin, incarnation: range.incarnation)
        ranges[life, default: []].appendCoalescing(range.first...range.last)
        guard ranges[life]?.count == mergeThreshold else { return }
        normalize()
        mergeThreshold = max(mergeThreshold, 2 * (ranges[life]?.count ?? 0))
    }

    package func contains(_ identity: WriteIdentity) -> Bool { !overlapping(IdentityRange(identity)).isEmpty }

    /// Whether `identity` is at or below its origin's floor, so that the set cannot say whether it was accepted.
    func mayHaveForgotten(_ identity: WriteIdentity) -> Bool {
        floors[identity.origin].map { SeenRanges.Number(identity) <= $0 } ?? false
    }

    /// The part of `range` above its origin's floor; nil if there is none.
    func aboveFloor(_ range: IdentityRange) -> IdentityRange? {
        guard let floor = floors[range.origin], floor.incarnation >= range.incarnation else { return range }
        guard floor.incarnation == range.incarnation, floor.sequence < range.last else { return nil }
        return range.with(max(range.first, floor.sequence + 1), range.last)
    }

    /// All ranges, ordered by origin, incarnation and sequence.
    var all: [IdentityRange] {
        ranges.sorted { ($0.key.origin, $0.key.incarnation) < ($1.key.origin, $1.key.incarnation) }.flatMap {
            life,
            ranges in
            ranges.map { IdentityRange(life.origin, life.incarnation, $0) }
        }
    }

    /// The ranges and the floor of one origin.
    package func ranges(of origin: RegionID) -> SeenRanges {
        var seen = SeenRanges(floor: floors[origin])
        for life in ranges.keys.filter({ $0.origin == origin }).sorted(by: { $0.incarnation < $1.incarnation }) {
            for range in ranges[life] ?? [] {
                seen.load(incarnation: life.incarnation, first: range.lowerBound, last: range.upperBound)
            }
        }
        return seen
    }

    /// Raises the floor of `origin`, to record that identities up to `floor` may have been evicted.
    mutating func raiseFloor(to floor: SeenRanges.Number, of origin: RegionID) {
        floors[origin] = max(floors[origin] ?? floor, floor)
    }

    /// Sorts and merges the ranges, and removes identities at or below their origin's floor, which count as evicted.
    package mutating func normalize() {
        for (life, all) in ranges {
            var kept = all
            if let floor = floors[life.origin], floor.incarnation >= life.incarnation {
                let last = floor.incarnation > life.incarnation ? .max : floor.sequence
                kept = all.filter { $0.upperBound > last }.map { max($0.lowerBound, last + 1)...$0.upperBound }
            }
            kept.sort { $0.lowerBound < $1.lowerBound }
            ranges[life] = kept.reduce(into: []) { $0.appendCoalescing($1) }
        }
    }

    /// Normalizes the set, and evicts the lowest ranges of each origin that has more than a queue may remember.
    mutating func trim() {
        normalize()
        for (origin, lives) in Dictionary(grouping: ranges.keys, by: \.origin) {
            let count = lives.reduce(0) { $0 + (ranges[$1]?.count ?? 0) }
            guard count > StoreLimits.seenRangesMax || lives.count > StoreLimits.seenIncarnationsMax else { continue }
            var window = ranges(of: origin)
            window.trim()
            if let floor = window.floor { raiseFloor(to: floor, of: origin) }
        }
        normalize()
    }

    /// The ranges that share a sequence with `range`, in order.
    func overlapping(_ range: IdentityRange) -> ArraySlice<ClosedRange<UInt64>> {
        guard let known = ranges[Life(origin: range.origin, incarnation: range.incarnation)] else { return [] }
        let low = known.partitionPoint { $0.upperBound >= range.first }
        return known[low...].prefix { $0.lowerBound <= range.last }
    }

    /// The number of identities; nil if any origin has a floor, because the number of evicted ones is unknown.
    var count: UInt64? {
        guard floors.isEmpty else { return nil }
        return ranges.values.joined().reduce(0) { $0 &+ ($1.upperBound &- $1.lowerBound &+ 1) }
    }

    /// The set encoded as rows of a queue's deduplication table `seen`, without checksums.
    var rows: [(key: [UInt8], fields: [UInt8])] {
        var rows: [(key: [UInt8], fields: [UInt8])] = []
        for (life, ranges) in ranges {
            for range in ranges {
                let key = Key.seenRange(life.origin, incarnation: life.incarnation, first: range.lowerBound)
                rows.append((key, SeenRow.last(range.upperBound)))
            }
        }
        for (origin, floor) in floors {
            rows.append((Key.seenFloor(origin), SeenRow.floor(floor.incarnation, floor.sequence)))
        }
        return rows
    }
}

extension [ClosedRange<UInt64>] {
    /// Appends a range, or extends the last one if they touch or overlap.
    fileprivate mutating func appendCoalescing(_ range: ClosedRange<UInt64>) {
        guard let last, last.lowerBound <= range.lowerBound,
            last.upperBound == .max || last.upperBound + 1 >= range.lowerBound
        else { return append(range) }
        self[count - 1] = last.lowerBound...Swift.max(last.upperBound, range.upperBound)
    }
}

extension StoreView {
    /// The identities that a queue has accepted.
    package func acceptedIdentities(of queue: UInt32) throws(HoldfastError) -> IdentitySet {
        let table = Table.seen(queue)
        var set = IdentitySet()
        try readAll(table) { (key, value) throws(FormatError) in
            if let range = try SeenRow.range(key, value, in: table) {
                set.insert(range)
            } else if let (origin, floor) = try SeenRow.decodeFloor(key, value, in: table) {
                set.raiseFloor(to: floor, of: origin)
            }
        }
        set.normalize()
        return set
    }
}

extension SeenRow {
    /// Decodes and verifies a row that holds an origin's floor; returns nil if the row holds a range.
    static func decodeFloor(
        _ key: [UInt8],
        _ value: Span<UInt8>,
        in table: Table
    ) throws(FormatError) -> (origin: RegionID, floor: SeenRanges.Number)? {
        guard case .floor(let origin) = try SeenKey(decoding: key.span) else { return nil }
        let fields = try Row.open(value, key: key, in: table)
        let (incarnation, sequence) = try floor(decoding: fields.span)
        return (origin, SeenRanges.Number(incarnation: incarnation, sequence: sequence))
    }
}
