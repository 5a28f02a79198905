internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

/// Consecutive sequences of one origin and incarnation.
package typealias IdentityRange = SeenRow.Range

extension IdentityRange {
    init(_ identity: WriteIdentity) {
        self.init(identity.origin, identity.incarnation, identity.sequence...identity.sequence)
    }

    /// The number of sequences minus one, because the full range has one more than `UInt64` can hold.
    package var countLessOne: UInt64 { last - first }

    /// Adds `identity` if it directly follows the last one; returns whether it did.
    mutating func extend(by identity: WriteIdentity) -> Bool {
        guard origin == identity.origin, incarnation == identity.incarnation, last < .max, last + 1 == identity.sequence
        else { return false }
        last = identity.sequence
        return true
    }

    /// The parts of this range that `others` does not have.
    func without(_ others: IdentitySet) -> [Self] {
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
struct IdentitySet {
    private struct Life: Hashable {
        var origin: RegionID
        var incarnation: UInt64
    }

    private var ranges: [Life: [ClosedRange<UInt64>]] = [:]
    /// For each origin, the greatest identity that may have been forgotten.
    private var floors: [RegionID: SeenRanges.Number] = [:]

    init(_ all: some Sequence<IdentityRange> = []) {
        for range in all { insert(range) }
        settle()
    }

    /// Adds a range, in any order; call ``settle()`` after the last.
    mutating func insert(_ range: IdentityRange) {
        let life = Life(origin: range.origin, incarnation: range.incarnation)
        ranges[life, default: []].join(range.first...range.last)
    }

    /// Records that all identities of `origin` up to `floor` may have been forgotten.
    mutating func forget(through floor: SeenRanges.Number, of origin: RegionID) {
        floors[origin] = max(floors[origin] ?? floor, floor)
    }

    /// Sorts and merges the ranges, and removes identities at or below the floors.
    mutating func settle() {
        for (life, all) in ranges {
            var kept = all
            if let floor = floors[life.origin], floor.incarnation >= life.incarnation {
                let last = floor.incarnation > life.incarnation ? .max : floor.sequence
                kept = all.filter { $0.upperBound > last }.map { max($0.lowerBound, last + 1)...$0.upperBound }
            }
            kept.sort { $0.lowerBound < $1.lowerBound }
            ranges[life] = kept.reduce(into: []) { $0.join($1) }
        }
    }

    /// The ranges that share a sequence with `range`, in order.
    func overlapping(_ range: IdentityRange) -> ArraySlice<ClosedRange<UInt64>> {
        guard let known = ranges[Life(origin: range.origin, incarnation: range.incarnation)] else { return [] }
        var (low, high) = (0, known.count)
        while low < high {
            let middle = (low + high) / 2
            if known[middle].upperBound < range.first { low = middle + 1 } else { high = middle }
        }
        return known[low...].prefix { $0.lowerBound <= range.last }
    }

    /// The number of identities; nil where some were forgotten on purpose.
    var count: UInt64? {
        guard floors.isEmpty else { return nil }
        return ranges.values.joined().reduce(0) { $0 &+ ($1.upperBound &- $1.lowerBound &+ 1) }
    }

    /// The equivalent rows of a table `seen`, without checksums.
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
    fileprivate mutating func join(_ range: ClosedRange<UInt64>) {
        guard let last, last.lowerBound <= range.lowerBound,
            last.upperBound == .max || last.upperBound + 1 >= range.lowerBound
        else { return append(range) }
        self[count - 1] = last.lowerBound...Swift.max(last.upperBound, range.upperBound)
    }
}

extension SeenRow {
    /// Decodes and verifies the floor of an origin from a stored pair; returns nil for a range.
    static func floor(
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
