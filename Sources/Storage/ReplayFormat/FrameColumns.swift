internal import HoldfastBytes
internal import RegionFailover

/// The entries of a frame in columnar form, with the offsets of their byte strings in the frame's content.
///
/// Most columns are arithmetic sequences, for which only the first value and the step are stored.
struct FrameColumns: Sendable {
    /// A column with one integer per entry, stored as a first value and a constant step where possible.
    struct Numbers: Sendable {
        var first: UInt64 = 0
        var step: UInt64 = 0
        /// Every value of the column if they do not rise by a constant step; otherwise empty.
        var all: [UInt64] = []

        subscript(index: Int) -> UInt64 {
            all.isEmpty ? first &+ step &* UInt64(truncatingIfNeeded: index) : all[index]
        }

        /// Whether this column of `count` values is stored as an arithmetic sequence with the given `step`.
        func isArithmeticSequence(step: UInt64, count: Int) -> Bool { all.isEmpty && (count == 1 || self.step == step) }
    }

    let count: Int
    var origins: [RegionID] = []
    /// Each entry's index among the origins; empty if there is only one origin.
    var originIndices: [UInt8] = []
    var incarnations = Numbers()
    var sequences = Numbers()
    /// When each entry was appended, in milliseconds.
    var times = Numbers()
    /// Which entries are deletes; empty if none is.
    var deletes: [Bool] = []
    /// Each entry's timestamp; empty if no entry has one.
    var timestamps: [Timestamp?] = []
    /// The offsets of the entries' byte strings in the content.
    var clocks, keys, values: StringRanges

    init(count: Int) {
        self.count = count
        clocks = StringRanges(count)
        (keys, values) = (clocks, clocks)
    }

    /// Whether the entries differ only in key and value, and in their sequences, which rise by one.
    var areAlike: Bool {
        originIndices.isEmpty && incarnations.isArithmeticSequence(step: 0, count: count)
            && sequences.isArithmeticSequence(step: 1, count: count)
            && times.isArithmeticSequence(step: 0, count: count) && deletes.isEmpty && timestamps.isEmpty
            && clocks.size == 0
    }

    func origin(_ index: Int) -> RegionID { origins[originIndices.isEmpty ? 0 : Int(originIndices[index])] }

    func enqueuedAt(_ index: Int) -> Timestamp { Timestamp(milliseconds: Int64(bitPattern: times[index])) }

    func kind(_ index: Int) -> OutstandingWrite.Kind { !deletes.isEmpty && deletes[index] ? .delete : .put }

    func timestamp(_ index: Int) -> Timestamp? { timestamps.isEmpty ? nil : timestamps[index] }

    /// The total size of an entry's key, value and clock, in bytes.
    func rawBytes(_ index: Int) -> Int { keys[index].count + values[index].count + clocks[index].count }

    /// A copy of an entry's write.
    func write(_ index: Int, in content: Span<UInt8>) -> OutstandingWrite {
        OutstandingWrite(
            origin: origin(index),
            incarnation: incarnations[index],
            sequence: sequences[index],
            key: content.extracting(keys[index]).array,
            value: content.extracting(values[index]).array,
            kind: kind(index),
            timestamp: timestamp(index),
            clock: content.extracting(clocks[index]).array
        )
    }
}

extension StringRanges {
    /// The offsets of `count` strings with these sizes, which must be shorter than 4 GiB together.
    init(_ count: Int, _ sizes: FrameColumns.Numbers) {
        if sizes.all.isEmpty, sizes.step == 0 {
            self.init(count, each: UInt32(sizes.first))
        } else {
            self.init(count) { UInt32(sizes[$0]) }
        }
    }
}
