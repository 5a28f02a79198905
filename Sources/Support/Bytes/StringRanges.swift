/// The ranges of byte strings that are stored contiguously in a span.
@usableFromInline package struct StringRanges: Sendable {
    /// How many strings there are.
    package let count: Int
    /// The offset of the first string in the span.
    @usableFromInline package var start = 0
    /// The size of each string in bytes if all have the same size; unused if `ends` is not empty.
    @usableFromInline let each: UInt32
    /// The offset from `start` at which each string ends; empty if `each` gives the size of all strings.
    @usableFromInline let ends: [UInt32]

    /// Describes `count` strings of the same size.
    package init(_ count: Int, each: UInt32 = 0) { (self.count, self.each, ends) = (count, each, []) }

    /// Describes `count` strings whose total size must be less than 4 GiB.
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

    /// The range of a string in the span.
    @inlinable @inline(__always) package subscript(index: Int) -> Range<Int> {
        // With 32-bit operands, the compiler can prove that the range is valid, and omits most checks.
        var (offset, size) = (UInt32(truncatingIfNeeded: index) &* each, each)
        if !ends.isEmpty {
            offset = index == 0 ? 0 : ends[index - 1]
            size = ends[index] &- offset
        }
        let first = Int(UInt32(truncatingIfNeeded: start) &+ offset)
        return first..<first + Int(size)
    }
}
