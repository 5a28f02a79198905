/// The places of byte strings that are stored one after the other in a span.
@usableFromInline package struct StringPlaces: Sendable {
    /// How many strings there are.
    package let count: Int
    /// The offset of the first string in the span.
    @usableFromInline package var start = 0
    /// The size of each string, if all have the same size.
    @usableFromInline let each: UInt32
    /// The end of each string, relative to the start, if their sizes differ; empty otherwise.
    @usableFromInline let ends: [UInt32]

    /// The places of `count` strings of the same size.
    package init(_ count: Int, each: UInt32 = 0) { (self.count, self.each, ends) = (count, each, []) }

    /// The places of `count` strings, which must be shorter than 4 GiB together.
    package init(_ count: Int, size: (Int) -> UInt32) {
        var end: UInt32 = 0
        ends = (0..<count).map {
            end += size($0)
            return end
        }
        (self.count, each) = (count, 0)
    }

    /// The size of all strings together.
    package var size: Int { ends.last.map(Int.init) ?? Int(each) * count }

    /// The place of a string in the span.
    @inlinable @inline(__always) package subscript(index: Int) -> Range<Int> {
        // The numbers have 32 bits: then the compiler knows that their sum is in order, and omits most checks.
        var (offset, size) = (UInt32(truncatingIfNeeded: index) &* each, each)
        if !ends.isEmpty {
            offset = index == 0 ? 0 : ends[index - 1]
            size = ends[index] &- offset
        }
        let first = Int(UInt32(truncatingIfNeeded: start) &+ offset)
        return first..<first + Int(size)
    }
}
