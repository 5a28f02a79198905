package import ReplayFormat

/// The deduplication state of one origin in one queue: the accepted identities, as ranges of sequences.
///
/// The ranges are sorted and disjoint, and adjacent ones are merged. When they exceed the limits, the lowest are
/// evicted and ``floor`` rises to cover them, so for an identity at or below the floor it may be unknown whether it was
/// accepted.
///
/// This is an in-memory copy of rows of the table `seen`. ``changes`` lists the dirty rows until ``markClean()`` is
/// called.
package struct SeenRanges: Sendable {
    /// An incarnation and a sequence, ordered by incarnation first.
    package struct Number: Sendable, Hashable, Comparable {
        package var incarnation: UInt64
        package var sequence: UInt64

        package init(incarnation: UInt64, sequence: UInt64) {
            self.incarnation = incarnation
            self.sequence = sequence
        }

        package init(_ identity: WriteIdentity) {
            self.init(incarnation: identity.incarnation, sequence: identity.sequence)
        }

        package static func < (lhs: Self, rhs: Self) -> Bool {
            (lhs.incarnation, lhs.sequence) < (rhs.incarnation, rhs.sequence)
        }
    }

    private struct Range: Sendable {
        var incarnation: UInt64
        var first: UInt64
        var last: UInt64
        var ends = SeenRow.Fingerprints()
        /// Whether the table `seen` has a row whose key is this range's incarnation and first sequence.
        var isStored = false
        /// Whether the range's row must be written, because it is missing or out of date.
        var isChanged = false

        var number: Number { Number(incarnation: incarnation, sequence: first) }
    }

    /// The highest incarnation and sequence that was evicted from the deduplication window; nil if none was.
    package private(set) var floor: Number?
    private var ranges: [Range] = []
    private var incarnations = 0

    /// The starts of the lowest and the highest range whose rows must be written; nil if there are none.
    private var changed: ClosedRange<Number>?
    /// The old starts of stored ranges that were removed or now start elsewhere, whose rows must be deleted.
    ///
    /// No range begins at one of these numbers again, because no identity is accepted twice.
    private var gone: [Number] = []
    /// Whether ``floor`` has changed since it was last stored.
    package private(set) var floorChanged = false

    package init(floor: Number?) { self.floor = floor }

    /// Whether any row must be written or deleted.
    package var hasChanges: Bool { changed != nil || !gone.isEmpty || floorChanged }

    /// The rows to write or delete, as ``forEachChange(_:)`` passes them.
    package var changes: [(number: Number, last: UInt64?)] {
        var changes: [(number: Number, last: UInt64?)] = []
        forEachChange { number, last, _ in changes.append((number, last)) }
        return changes
    }

    /// Calls `body` with each row to write or delete: a range's first number, its last sequence, or nil if the
    /// range was removed, and its fingerprints.
    ///
    /// Removed ranges come first.
    func forEachChange<Failure: Error>(
        _ body: (_ number: Number, _ last: UInt64?, _ ends: SeenRow.Fingerprints) throws(Failure) -> Void
    ) throws(Failure) {
        for index in gone.indices { try body(gone[index], nil, SeenRow.Fingerprints()) }
        for index in changedIndices where ranges[index].isChanged {
            try body(ranges[index].number, ranges[index].last, ranges[index].ends)
        }
    }

    /// The indexes from the first to the last changed range, with all ranges between them.
    private var changedIndices: Swift.Range<Int> {
        guard let changed else { return 0..<0 }
        // If the lowest changed range was not evicted, `indexAfter` returns the index after it, so subtract one.
        return max(0, indexAfter(changed.lowerBound) - 1)..<indexAfter(changed.upperBound)
    }

    /// Notes that all changed rows were written.
    package mutating func markClean() {
        for index in changedIndices where ranges[index].isChanged {
            ranges[index].isStored = true
            ranges[index].isChanged = false
        }
        changed = nil
        gone = []
        floorChanged = false
    }

    /// Adds a range that was read from the table `seen`; ranges must be loaded in key order.
    package mutating func load(incarnation: UInt64, first: UInt64, last: UInt64, ends: SeenRow.Fingerprints = .init()) {
        if ranges.last?.incarnation != incarnation { incarnations += 1 }
        ranges.append(Range(incarnation: incarnation, first: first, last: last, ends: ends, isStored: true))
    }

    /// The highest incarnation and sequence that was accepted; nil if there is none.
    package var last: Number? { ranges.last.map { Number(incarnation: $0.incarnation, sequence: $0.last) } }

    /// How many identities are remembered.
    package var count: UInt64 { ranges.reduce(0) { $0 &+ ($1.last &- $1.first &+ 1) } }

    /// Calls `body` with each range that is remembered, in order.
    package func forEachRange(_ body: (_ incarnation: UInt64, _ first: UInt64, _ last: UInt64) -> Void) {
        for range in ranges { body(range.incarnation, range.first, range.last) }
    }

    /// The index of the first range that begins after `number`.
    private func indexAfter(_ number: Number) -> Int {
        // Sequences usually rise, so check the end first.
        if let last = ranges.last, last.number <= number { return ranges.count }
        return ranges.partitionPoint { $0.number > number }
    }

    /// Whether the identity was accepted.
    package func contains(_ number: Number) -> Bool {
        let index = indexAfter(number)
        guard index > 0 else { return false }
        let range = ranges[index - 1]
        return range.incarnation == number.incarnation && number.sequence <= range.last
    }

    /// The fingerprint of an accepted write; nil unless it is at an end of its range, and was recorded.
    func fingerprint(of number: Number) -> UInt32? {
        guard let index = indexOfRange(withEnd: number) else { return nil }
        let range = ranges[index]
        let fingerprint = number.sequence == range.first ? range.ends.first : range.ends.last
        return fingerprint == 0 ? nil : fingerprint
    }

    /// Records the fingerprint of a write that has just been accepted; it is computed only for an end of a range.
    mutating func setFingerprint(of number: Number, _ compute: @autoclosure () -> UInt32) {
        guard let index = indexOfRange(withEnd: number) else { return }
        let fingerprint = compute()
        if number.sequence == ranges[index].first { ranges[index].ends.first = fingerprint }
        if number.sequence == ranges[index].last { ranges[index].ends.last = fingerprint }
    }

    /// The index of the range that begins or ends with `number`.
    private func indexOfRange(withEnd number: Number) -> Int? {
        let index = indexAfter(number) - 1
        guard index >= 0, ranges[index].incarnation == number.incarnation else { return nil }
        return number.sequence == ranges[index].first || number.sequence == ranges[index].last ? index : nil
    }

    /// Whether the identity is at or below the floor and in no range, so that it may or may not have been accepted.
    package func isForgotten(_ number: Number) -> Bool {
        guard let floor, number <= floor else { return false }
        return !contains(number)
    }

    /// Whether all sequences from `first` to `last` are certainly new: above the floor, and in no accepted range.
    func isNew(incarnation: UInt64, first: UInt64, last: UInt64) -> Bool {
        if let floor, Number(incarnation: incarnation, sequence: first) <= floor { return false }
        let index = indexAfter(Number(incarnation: incarnation, sequence: last))
        guard index > 0 else { return true }
        let range = ranges[index - 1]
        return range.incarnation != incarnation || range.last < first
    }

    /// Records a new identity, and evicts the lowest ranges if that exceeds the limits.
    ///
    /// Returns false, and changes nothing, if the identity was accepted before or is at or below the floor.
    mutating func accept(incarnation: UInt64, sequence: UInt64) -> Bool {
        guard isNew(incarnation: incarnation, first: sequence, last: sequence) else { return false }
        insert(incarnation: incarnation, first: sequence, last: sequence)
        trim()
        return true
    }

    /// Accepts the sequences from `first` to `last`, none of which was accepted before.
    package mutating func insert(incarnation: UInt64, first: UInt64, last: UInt64) {
        let index = indexAfter(Number(incarnation: incarnation, sequence: last))
        let joinsBefore =
            index > 0 && ranges[index - 1].incarnation == incarnation && ranges[index - 1].last &+ 1 == first
        let joinsAfter =
            index < ranges.count && ranges[index].incarnation == incarnation && last &+ 1 == ranges[index].first
        switch (joinsBefore, joinsAfter) {
        case (true, true):
            ranges[index - 1].last = ranges[index].last
            ranges[index - 1].ends.last = ranges[index].ends.last
            markDeleted(ranges.remove(at: index))
            markDirty(at: index - 1)
        case (true, false):
            ranges[index - 1].last = last
            ranges[index - 1].ends.last = 0
            markDirty(at: index - 1)
        case (false, true):
            markDeleted(ranges[index])
            ranges[index].first = first
            ranges[index].ends.first = 0
            ranges[index].isStored = false
            markDirty(at: index)
        case (false, false):
            let isKnown =
                index > 0 && ranges[index - 1].incarnation == incarnation
                || index < ranges.count && ranges[index].incarnation == incarnation
            if !isKnown { incarnations += 1 }
            ranges.insert(Range(incarnation: incarnation, first: first, last: last), at: index)
            markDirty(at: index)
        }
    }

    /// Evicts the lowest ranges until at most `rangesMax` ranges and `incarnationsMax` incarnations remain.
    ///
    /// The floor rises to the end of the last evicted range.
    package mutating func trim(
        rangesMax: Int = StoreLimits.seenRangesMax,
        incarnationsMax: Int = StoreLimits.seenIncarnationsMax
    ) {
        var removed = 0
        while removed < ranges.count, ranges.count - removed > rangesMax || incarnations > incarnationsMax {
            let range = ranges[removed]
            markDeleted(range)
            floor = Number(incarnation: range.incarnation, sequence: range.last)
            floorChanged = true
            removed += 1
            if removed == ranges.count || ranges[removed].incarnation != range.incarnation { incarnations -= 1 }
        }
        ranges.removeFirst(removed)
    }

    /// Notes that the row of a range must be written.
    private mutating func markDirty(at index: Int) {
        ranges[index].isChanged = true
        let number = ranges[index].number
        let known = changed ?? number...number
        changed = min(known.lowerBound, number)...max(known.upperBound, number)
    }

    /// Notes that the row of a range must be deleted.
    private mutating func markDeleted(_ range: Range) {
        if range.isStored { gone.append(range.number) }
    }
}
